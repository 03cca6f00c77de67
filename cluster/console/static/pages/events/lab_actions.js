// The lab's load and faults. The load lives as long as its request, so it continues while the user looks at other pages.
import { ApiError, request, stream } from "../../ui/api.js";
import { toast } from "../../ui/dialog.js";
import { sentence } from "../../ui/format.js";
import { refreshLive } from "../../ui/live.js";
import { path, withQuery } from "../../ui/location.js";
import { Store } from "../../ui/preact.js";
import { moveToOtherNode, session } from "../../ui/session.js";

export const DEFAULT_RATE = 200;
const SAMPLES_MAX = 240;
/** A fault waits for this many samples with acknowledgements, so that the chart shows the time before it. */
const SAMPLES_BEFORE_FAULT = 6;
const LOAD_WAIT_MS = 60_000;
const FAULT_SECONDS = { kill: 5, pause: 5, isolate: 8, slow: 15 };

/** rate: of the running load, or null. samples: the latest of the running or the last load. */
export const load = new Store({ rate: null, samples: [] });

/** The fault that is about to be applied, as `{node_id, fault}`, or null. */
export const pending = new Store(null);

let abort = new AbortController();

/** Starts a load instead of the running one. An error is shown as a toast. */
export async function startLoad(rate) {
  abort.abort();
  const mine = (abort = new AbortController());
  load.set({ rate, samples: [] });
  try {
    for await (const sample of stream("POST", "/lab/load", { rate }, mine.signal)) {
      if (!mine.signal.aborted) load.set({ rate, samples: [...load.value.samples, sample].slice(-SAMPLES_MAX) });
    }
  } catch (error) {
    if (mine.signal.aborted) return;
    if (!(error instanceof ApiError)) throw error;
    toast(`The load has ended. ${sentence(error.message)}`, "critical");
  } finally {
    if (!mine.signal.aborted) stopLoad();
  }
}

/** Ends the load, and keeps its samples. */
export function stopLoad() {
  abort.abort();
  load.set({ ...load.value, rate: null });
}

/** Waits until the load has had acknowledgements for a moment, or has ended, or takes too long. */
function loadSettled() {
  return new Promise((resolve) => {
    const finish = () => resolve(load.listeners.delete(check));
    const check = () => {
      const { rate, samples } = load.value;
      if (!rate || samples.filter((each) => each.acks_per_s).length >= SAMPLES_BEFORE_FAULT) finish();
    };
    load.listeners.add(check);
    setTimeout(finish, LOAD_WAIT_MS);
    check();
  });
}

async function moveBefore(plan) {
  const { node_id, ticket } = await request("POST", "/lab/plans", plan);
  return moveToOtherNode(withQuery("/lab", { plan: `${node_id}-${ticket}` }));
}

/**
 * Applies a fault, after a load of `rate` has begun. If the fault would take down the node that serves this page, the
 * page first moves to another node and continues there. Throws ApiError.
 */
export async function applyFault({ node_id, fault }, rate = load.value.rate) {
  const wanted = { node_id, fault, duration_s: FAULT_SECONDS[fault] };
  pending.set(wanted);
  try {
    if (node_id === session.value.node_id && fault !== "slow" && (await moveBefore({ fault: wanted, rate }))) return;
    if (rate && !load.value.rate) startLoad(rate);
    await loadSettled();
    await request("POST", "/lab/faults", wanted);
  } finally {
    pending.set(null);
  }
}

/** Continues with the plan that this page has left on its previous node. */
export async function continuePlan(reference) {
  const [nodeId, ticket] = reference.split("-");
  try {
    const { fault, rate } = await request("DELETE", path`/lab/plans/${nodeId}/${ticket}`);
    await applyFault(fault, rate);
    refreshLive();
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    toast(sentence(error.message), "critical");
  }
}
