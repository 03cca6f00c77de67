// The rows of the page of messages, and the streams that fill them.
import { ApiError, stream } from "../ui/api.js";
import { withQuery } from "../ui/location.js";
import { Store } from "../ui/preact.js";

export const ROWS_MAX = 2000;
const RECONNECT_MS = 2000;
const EMPTY = { rows: [], held: 0, received: 0, skipped: 0, isSearching: true };

/** A tail that catches up reads its partitions at different speeds, so its events overlap in time. */
const newestFirst = (records) => records.sort((one, other) => other.timestamp_ms - one.timestamp_ms);

/**
 * The records of one selection. Its `state` has: `last`, the latest event of the search; `received` and `skipped`,
 * counts of the tail; `held`, the new records that wait while the user has scrolled; `isTrimmed`, whether the tail has
 * pushed out rows.
 */
export class MessageList {
  state = new Store(EMPTY);
  #search = new AbortController();
  #tailPositions;
  #heldRows = [];
  #isHolding = false;

  constructor(base, selection) {
    Object.assign(this, { base, selection });
  }

  #change(changes) {
    this.state.set({ ...this.state.value, ...changes });
  }

  /** Adds the next matches. */
  async search() {
    this.#search.abort();
    const { signal } = (this.#search = new AbortController());
    const url = withQuery(this.base, { ...this.selection, positions: this.state.value.last?.positions });
    const before = this.state.value.last;
    this.#change({ isSearching: true, isCancelled: false, error: null });
    try {
      for await (const event of stream("GET", url, null, signal)) {
        if (signal.aborted) return;
        this.#tailPositions ??= event.ends;
        const last = before ? { ...before, positions: event.positions, read: before.total - (event.total - event.read) } : event;
        this.#change({ rows: [...this.state.value.rows, ...event.records], last, problems: event.problems });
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
    this.#runTail(abort.signal);
    return () => abort.abort();
  }

  async #runTail(signal) {
    while (!signal.aborted) {
      const url = withQuery(`${this.base}/tail`, { ...this.selection, positions: this.#tailPositions });
      try {
        for await (const event of stream("GET", url, null, signal)) if (!signal.aborted) this.#addNew(event);
      } catch (error) {
        if (signal.aborted) return;
        this.#change({ error });
        if (!(error instanceof ApiError)) throw error;
        // A filter may be what has ended the worker.
        if ((error.status && error.status !== 503) || this.selection.filter) return;
      }
      await new Promise((done) => setTimeout(done, RECONNECT_MS));
    }
  }

  #addNew({ records, skipped, positions, problems }) {
    const old = this.state.value;
    this.#tailPositions = positions;
    const hasProblems = problems.unreadable || problems.filter_failures;
    if (!records.length && !skipped && !hasProblems && !old.error) return;
    this.#heldRows = [...records.reverse(), ...this.#heldRows].slice(0, ROWS_MAX);
    const counts = { held: old.held + records.length, received: old.received + records.length, skipped: old.skipped + skipped };
    this.#change({ ...counts, error: null, problems: hasProblems ? problems : old.problems });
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
