// The rows of the page of messages, and the streams that fill them.
import { ApiError, stream } from "../ui/api.js";
import { withQuery } from "../ui/location.js";
import { Store } from "../ui/preact.js";

export const ROWS_MAX = 2000;
const RECONNECT_MS = 2000;
/** A tail sends four events a second. */
const SILENCE_MS = 5000;
const GIVE_UP_MS = 30_000;
const RELABEL_MS = 2000;
const SEARCH_LIMIT_MAX = 1000;
const EMPTY = { rows: [], held: 0, received: 0, skipped: 0, isSearching: true, tail: "connecting", transactions: [] };
const hasProblems = (problems) => problems.unreadable > 0 || Object.keys(problems.filter_failures).length > 0;

/** A tail that catches up reads its partitions at different speeds, so its events overlap in time. */
const newestFirst = (records) => records.sort((one, other) => other.timestamp_ms - one.timestamp_ms);

/** Returns the progress of a search with a further page, which reads again what the one before has read beyond its last match. */
const continued = (before, { positions, read, total, offline, unsearched }) => ({
  ...before,
  positions,
  read: Math.max(before.read, before.total - (total - read)),
  offline: [...new Set([...before.offline, ...offline])],
  unsearched: Math.max(before.unsearched, unsearched),
});

/**
 * The records of one selection. Its `state` has: `last`, the latest event of the search; `received` and `skipped`,
 * counts of the tail; `held`, the new records that wait while the user has scrolled; `isTrimmed`, whether the tail has
 * pushed out rows; `tail`, one of connecting, connected, stalled, held, disconnected and ended; `transactions`, those
 * that hold the tail back.
 */
export class MessageList {
  state = new Store(EMPTY);
  #search = new AbortController();
  #tailPositions;
  #heldRows = [];
  #isHolding = false;

  /** moved: the `tailState` of a list on another node, which this one continues. */
  constructor(base, selection, moved) {
    Object.assign(this, { base, selection });
    if (!moved) return;
    this.#tailPositions = moved.positions;
    this.#change({ received: Number(moved.received) || 0, skipped: Number(moved.skipped) || 0 });
  }

  get tailState() {
    const { received, skipped } = this.state.value;
    return { positions: this.#tailPositions, received, skipped };
  }

  #change(changes) {
    this.state.set({ ...this.state.value, ...changes });
  }

  /** Adds the next matches. */
  async search() {
    this.#search.abort();
    const { signal } = (this.#search = new AbortController());
    const before = this.state.value.last;
    // A first search ends where the tail of another node had got to, so that no record appears twice.
    const url = withQuery(this.base, { ...this.selection, positions: before?.positions ?? this.#tailPositions });
    this.#change({ isSearching: true, isCancelled: false, error: null });
    try {
      for await (const event of stream("GET", url, null, signal)) {
        if (signal.aborted) return;
        this.#tailPositions ??= event.ends;
        const last = before ? continued(before, event) : event;
        const { rows, problems } = this.state.value;
        this.#change({ rows: [...rows, ...event.records], last, problems: hasProblems(event.problems) ? event.problems : problems });
      }
      this.#change({ isSearching: false });
    } catch (error) {
      if (signal.aborted) return;
      this.#change({ isSearching: false, error });
      if (!(error instanceof ApiError)) throw error;
    }
  }

  cancelSearch() {
    this.#search.abort();
    this.#change({ isSearching: false, isCancelled: true });
  }

  /** Searches again from the beginning. */
  restart() {
    [this.#tailPositions, this.#heldRows, this.#isHolding] = [undefined, [], false];
    this.state.set(EMPTY);
    this.search();
  }

  close() {
    this.#search.abort();
  }

  /** Adds new records at the top, from where the search or the previous tail has ended. Returns a function that stops. */
  follow() {
    const abort = new AbortController();
    this.#change({ tail: "connecting" });
    this.#runTail(abort.signal);
    this.#relabelPending(abort.signal);
    return () => abort.abort();
  }

  async #runTail(signal) {
    while (!signal.aborted) {
      const error = await this.#readTail(signal);
      if (signal.aborted) return;
      // With 503, a filter may be what has ended the worker.
      const isFinal = error?.status && (error.status !== 503 || this.selection.filter);
      this.#change({ error, tail: isFinal ? "ended" : "disconnected" });
      if (isFinal) return;
      await new Promise((done) => setTimeout(done, RECONNECT_MS));
    }
  }

  /** The tail begins behind the search's pending records, so it does not tell how their transactions end. */
  async #relabelPending(signal) {
    while (!signal.aborted) {
      const { rows, tail, transactions } = this.state.value;
      const isDue = (row) => row.transaction === "pending" && !transactions.some((each) => each.partition === row.partition && each.offset <= row.offset);
      if (["connected", "held"].includes(tail)) {
        for (const [partition, pending] of Map.groupBy(rows.filter(isDue), (row) => row.partition)) await this.#relabel(partition, pending, signal);
      }
      await new Promise((done) => setTimeout(done, RELABEL_MS));
    }
  }

  async #relabel(partition, pending, signal) {
    const offsets = pending.map((row) => row.offset);
    const range = { partitions: partition, from_offset: Math.min(...offsets), to_offset: Math.max(...offsets), order: "oldest", limit: SEARCH_LIMIT_MAX };
    try {
      for await (const { records } of stream("GET", withQuery(this.base, { ...this.selection, ...range }), null, signal)) {
        const current = new Map(records.map((row) => [row.offset, row]));
        this.#change({ rows: this.state.value.rows.map((row) => (row.partition === partition && current.get(row.offset)) || row) });
      }
    } catch (error) {
      if (signal.aborted) return;
      this.#change({ error });
      if (!(error instanceof ApiError)) throw error;
    }
  }

  /** Reads one stream until it ends or falls silent. Returns its ApiError, if any. */
  async #readTail(signal) {
    const url = withQuery(`${this.base}/tail`, { ...this.selection, positions: this.#tailPositions });
    const silence = new AbortController();
    let timers = [];
    const watch = () => {
      timers.forEach(clearTimeout);
      timers = [setTimeout(() => this.#change({ tail: "disconnected" }), SILENCE_MS), setTimeout(() => silence.abort(), GIVE_UP_MS)];
    };
    try {
      watch();
      for await (const event of stream("GET", url, null, AbortSignal.any([signal, silence.signal]))) {
        if (signal.aborted) break;
        watch();
        this.#addNew(event);
      }
    } catch (error) {
      if (error instanceof ApiError) return error;
      if (!signal.aborted && !silence.signal.aborted) throw error;
    } finally {
      timers.forEach(clearTimeout);
    }
  }

  #addNew({ records, skipped, positions, problems, is_stalled, held: transactions }) {
    const old = this.state.value;
    const tail = is_stalled ? "stalled" : transactions.length ? "held" : "connected";
    this.#tailPositions = positions;
    const isSame = old.tail === tail && JSON.stringify(old.transactions) === JSON.stringify(transactions);
    if (!records.length && !skipped && !hasProblems(problems) && !old.error && isSame) return;
    this.#heldRows = [...records.reverse(), ...this.#heldRows].slice(0, ROWS_MAX);
    const counts = { held: old.held + records.length, received: old.received + records.length, skipped: old.skipped + skipped };
    this.#change({ ...counts, error: null, tail, transactions, problems: hasProblems(problems) ? problems : old.problems });
    this.holdRows(this.#isHolding);
  }

  /** Keeps the rows as they are while the user reads further down. */
  holdRows(isHolding) {
    this.#isHolding = isHolding;
    if (isHolding || !this.#heldRows.length) return;
    const { rows: old, received, held } = this.state.value;
    // A new record with an old timestamp must be shown, so only the tail's rows are sorted, after the cut.
    const rows = [...this.#heldRows, ...old];
    const sorted = Math.min(this.#heldRows.length + received - held, ROWS_MAX);
    rows.splice(0, sorted, ...newestFirst(rows.slice(0, sorted)));
    this.#heldRows = [];
    this.#change({ rows: rows.slice(0, ROWS_MAX), held: 0, isTrimmed: this.state.value.isTrimmed || rows.length > ROWS_MAX });
  }
}
