// The user's session and rights, and the move to another node when this one no longer answers.
import { request, useRequest } from "./api.js";
import { currentUrl, navigate, withQuery } from "./location.js";
import { PREFIX, Store, useStore } from "./preact.js";

const PROBE_MS = 1000;
const RIGHTS_MS = 10_000;

/** The response of GET /session, or null before a login. */
export const session = new Store(null);

/** The fragment with which another node has sent the user here. It is removed from the URL at once. */
export const arrival = new URLSearchParams(location.hash.slice(1));
if (arrival.has("from")) navigate(currentUrl.value.pathname + location.search, { replace: true });

/** Returns the response of GET /session. */
export function useSession() {
  return useStore(session);
}

/** Returns a function that says whether the user may send a request, such as "DeleteTopics", for a topic or group. */
export function useRights({ topic, group } = {}) {
  const { data } = useRequest(withQuery("/rights", { topic, group }), { everyMs: RIGHTS_MS });
  return (name) => data?.allowed.includes(name) ?? false;
}

/** Gets the session, or continues that of another node. Throws ApiError. */
export async function loadSession() {
  const handover = arrival.get("handover");
  arrival.delete("handover");
  // If the handover is refused, the next request either has a valid cookie or leads to the login form.
  if (handover) await request("POST", "/session", { handover, referrer: document.referrer }).catch(() => {});
  session.set(await request("GET", "/session"));
}

async function probe(origin, timeoutMs = PROBE_MS) {
  await fetch(`${origin}/livez`, { mode: "no-cors", cache: "no-store", signal: AbortSignal.timeout(timeoutMs) });
  return origin;
}

/** Shows the same view on another node that answers. Returns false if there is none. */
export async function moveToOtherNode({ avoid = session.value.node_id, url = currentUrl.value.pathname + location.search, probeMs } = {}) {
  const { node_id, nodes, handover } = session.value;
  const others = nodes.filter((each) => each.node_id !== avoid && each.node_id !== node_id && each.url);
  for (const fenced of [false, true]) {
    const origins = others.filter((each) => each.fenced === fenced).map((each) => each.url);
    const origin = await Promise.any(origins.map((each) => probe(each, probeMs))).catch(() => null);
    if (!origin) continue;
    const passed = { from: node_id, handover, theme: localStorage.getItem("theme"), zone: localStorage.getItem("zone") };
    location.replace(origin + url + withQuery("", passed).replace("?", "#"));
    return true;
  }
  return false;
}

/** Moves to another node unless this one is only slow. status: the HTTP status with which it has refused, or 0. */
export async function leaveLostNode(status) {
  const isAlive = status !== 503 && (await probe(location.origin + PREFIX).catch(() => null));
  if (!isAlive) await moveToOtherNode();
}
