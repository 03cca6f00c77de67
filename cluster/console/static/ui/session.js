// The user's session and rights, and the move to another node when this one no longer answers.
import { request, useRequest } from "./api.js";
import { currentUrl, navigate, withQuery } from "./location.js";
import { PREFIX, Store, useStore } from "./preact.js";

// A probe may take long on a slow link. The node that is preferred gets a head start instead of a short limit.
const PROBE_MS = 10_000;
const HEAD_START_MS = 1000;
const RIGHTS_MS = 10_000;
const TOPICS_MAX = 25;

/** The response of GET /session, or null before a login. */
export const session = new Store(null);

/** The fragment with which another node has sent the user here. It is removed from the URL at once. */
export const arrival = new URLSearchParams(location.hash.slice(1));
if (arrival.has("from")) navigate(currentUrl.value.pathname + location.search, { replace: true });

/** Returns the response of GET /session. */
export function useSession() {
  return useStore(session);
}

/**
 * Returns a function that says whether the user may send a request, such as "DeleteTopics", for a topic or group; it is
 * undefined until that is known. `topic` may be a list. The function then answers for all of it, or for the topics given.
 */
export function useRights({ topic, group } = {}) {
  const { data } = useRequest(withQuery("/rights", { topic: [topic].flat().slice(0, TOPICS_MAX), group }), { everyMs: RIGHTS_MS });
  return (name, topics = []) => data && (topics.length ? topics.map((each) => data.by_topic[each] ?? data.allowed) : [data.allowed]).every((names) => names.includes(name));
}

/** Gets the session, or continues that of another node. Throws ApiError. */
export async function loadSession() {
  const handover = arrival.get("handover");
  arrival.delete("handover");
  // If the handover is refused, the next request either has a valid cookie or leads to the login form.
  if (handover) await request("POST", "/session", { handover, referrer: document.referrer }).catch(() => {});
  session.set(await request("GET", "/session"));
}

async function probe(origin) {
  await fetch(`${origin}/livez`, { mode: "no-cors", cache: "no-store", signal: AbortSignal.timeout(PROBE_MS) });
  return origin;
}

/** Returns the first result of two attempts. The second begins when the first has failed or is late. */
async function preferring(first, second) {
  const late = new Promise((done) => setTimeout(done, HEAD_START_MS));
  return (await Promise.race([first, late]).catch(() => null)) ?? Promise.any([first, second()]);
}

function findOtherNode() {
  const { node_id, nodes } = session.value;
  const others = nodes.filter((each) => each.node_id !== node_id && each.url);
  const find = (fenced) => Promise.any(others.filter((each) => each.fenced === fenced).map((each) => probe(each.url)));
  return preferring(find(false), () => find(true));
}

/** Functions that return what a page needs to continue on another node. It finds their values in `arrival` there. */
export const luggage = new Set();

let movedAt = -Infinity;

function moveTo(origin, url = currentUrl.value.pathname + location.search) {
  // This page lives on until the next one arrives. Another move would begin to load that one again.
  if (performance.now() - movedAt < PROBE_MS) return;
  movedAt = performance.now();
  const { node_id, handover } = session.value;
  const passed = { from: node_id, handover, theme: localStorage.getItem("theme"), zone: localStorage.getItem("zone") };
  for (const pack of luggage) Object.assign(passed, pack());
  location.replace(origin + url + withQuery("", passed).replace("?", "#"));
}

/** Shows the view with this URL on another node that answers. Returns false if there is none. */
export async function moveToOtherNode(url) {
  const origin = await findOtherNode().catch(() => null);
  if (origin) moveTo(origin, url);
  return origin !== null;
}

/** Moves to another node unless this one is only slow. status: the HTTP status with which it has refused, or 0. */
export async function leaveLostNode(status) {
  const here = location.origin + PREFIX;
  const origin = await (status === 503 ? findOtherNode() : preferring(probe(here), findOtherNode)).catch(() => here);
  if (origin !== here) moveTo(origin);
}
