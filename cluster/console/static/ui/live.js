// Keeps the data of all components current over one stream. A browser allows only six connections to a node.
import { ApiError, serverEvents } from "./api.js";
import { withQuery } from "./location.js";
import { Store, useLayoutEffect, useMemo, useStore } from "./preact.js";

const SILENCE_MS = 3000;
const SILENCE_MAX_MS = 30_000;
const RECONNECT_MS = 1000;

/** The state of the stream. lostAt: when it was lost, or 0. attempts: failures since then. status: that of the last. */
export const connection = new Store({ lostAt: 0, attempts: 0, status: 0 });

const subscriptions = new Map();
let abort = new AbortController();
let timer;
let clockOffsetMs = 0;
// On a slow link, one large event may take longer than SILENCE_MS. The limit doubles then, and shrinks with each event.
let silenceMs = SILENCE_MS;

/** Returns the node's time, which may differ from the browser's. */
export function now() {
  return Date.now() + clockOffsetMs;
}

/** Returns `{data, error}` of a GET path, and renders the component again when it changes. null gets nothing. */
export function useLive(path) {
  const store = useMemo(() => subscriptions.get(path)?.store ?? new Store({}), [path]);
  useLayoutEffect(() => (path ? subscribe(path, store) : undefined), [path]);
  return useStore(store);
}

/** Returns a health from `useLive`, or an unknown one while its updates fail. */
export function useCurrentHealth(health, error) {
  const isLost = useStore(connection).lostAt > 0;
  return isLost || error ? { level: "neutral", sentence: "The health of the cluster is unknown." } : health;
}

/** Gets all live data again at once, for example after an action has changed it. */
export function refreshLive(delayMs = 0) {
  abort.abort();
  clearTimeout(timer);
  if (!document.hidden) timer = setTimeout(follow, delayMs);
}

function subscribe(path, store) {
  if (!subscriptions.has(path)) {
    subscriptions.set(path, { store, users: [] });
    refreshLive();
  }
  const { users } = subscriptions.get(path);
  users.push(store);
  return () => {
    users.splice(users.indexOf(store), 1);
    if (users.length) return;
    subscriptions.delete(path);
    refreshLive();
  };
}

function publish({ path, status, body }) {
  const subscription = subscriptions.get(path);
  if (!subscription) return;
  // Old data stays visible during an outage, but not after the thing is gone or the right to see it.
  const kept = status >= 500 ? subscription.store.value.data : undefined;
  const value = status === 200 ? { data: body } : { data: kept, error: new ApiError(body.error, status) };
  for (const store of new Set([subscription.store, ...subscription.users])) store.set(value);
}

async function follow() {
  if (!subscriptions.size) return;
  const mine = (abort = new AbortController());
  const expectEvent = () => {
    clearTimeout(timer);
    timer = setTimeout(reportSilence, silenceMs);
  };
  expectEvent();
  try {
    const events = serverEvents("GET", withQuery("/live", { path: [...subscriptions.keys()] }), null, mine.signal);
    for await (const { name, data } of events) {
      if (mine.signal.aborted) return;
      silenceMs = Math.max(SILENCE_MS, 0.95 * silenceMs);
      expectEvent();
      if (connection.value.lostAt) connection.set({ lostAt: 0, attempts: 0, status: 0 });
      if (name === "tick") clockOffsetMs = data - Date.now();
      else publish(data);
    }
    if (!mine.signal.aborted) reportLoss(0);
  } catch (error) {
    if (mine.signal.aborted) return;
    if (!(error instanceof ApiError)) throw error;
    reportLoss(error.status, error.message);
  }
}

function reportSilence() {
  silenceMs = Math.min(2 * silenceMs, SILENCE_MAX_MS);
  reportLoss(0);
}

function reportLoss(status, message = "") {
  const { lostAt, attempts } = connection.value;
  refreshLive(RECONNECT_MS);
  connection.set({ lostAt: lostAt || now(), attempts: attempts + 1, status, message });
}

document.addEventListener("visibilitychange", () => refreshLive());
