// The messages of a topic: the newest ones, a search, or a live tail. One of them can be open beside the list.
import { Card, Choice, Empty, Failure, Meter, Notice, TopicPage } from "../ui/components.js";
import { DialogButton } from "../ui/dialog.js";
import { commandLine, dateTime, number, plural, sentence } from "../ui/format.js";
import { path, useQuery, withQuery } from "../ui/location.js";
import { html, loadStyles, useEffect, useMemo, useRef, useStore } from "../ui/preact.js";
import { PayloadPreview, visible } from "../ui/record.js";
import { arrival, luggage, useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { DownloadDialog, ProduceDialog } from "./messages_dialogs.js";
import { MessageList, ROWS_MAX } from "./messages_list.js";
import { RecordPanel, TransactionBadge } from "./messages_record.js";
import { CONDITIONS, SearchForm } from "./messages_search.js";

await loadStyles(import.meta.url);

const NAMED_MAX = 10;
const TAIL_LABELS = { connecting: "Connecting", connected: "Live", stalled: "Waiting for a leader", held: "Waiting for a transaction", disconnected: "Not connected", ended: "Stopped" };

/** A search that has only a beginning continues from there. */
function orderOf(query) {
  const hasOnlyStart = (query.from_ms || query.from_offset) && !query.to_ms && !query.to_offset;
  return query.order ?? (hasOnlyStart ? "oldest" : "newest");
}

/** Returns the state of the tail from which another node has sent the user here. Only the first list gets it. */
function takeMovedTail() {
  const moved = arrival.has("positions") && Object.fromEntries(arrival);
  arrival.delete("positions");
  return moved;
}

function useMessageList(topic, query) {
  const selection = { ...Object.fromEntries(CONDITIONS.map((name) => [name, query[name]])), order: orderOf(query), exhaustive: query.exhaustive };
  const list = useMemo(() => new MessageList(path`/topics/${topic}/messages`, selection, takeMovedTail()), [topic, JSON.stringify(selection)]);
  useEffect(() => {
    list.search();
    return () => list.close();
  }, [list]);
  const state = useStore(list.state);
  const isLive = Boolean(query.live && state.last);
  useEffect(() => (isLive ? list.follow() : undefined), [list, isLive]);
  useEffect(() => {
    const pack = () => (query.live ? list.tailState : {});
    luggage.add(pack);
    return () => luggage.delete(pack);
  }, [list, query.live]);
  return [list, state];
}

const leavesOut = ({ offline, unsearched }) => offline.length > 0 || unsearched > 0;

function Progress({ list, state, isLive, hasConditions }) {
  const { rows, last, isSearching, isCancelled, received, tail } = state;
  if (isSearching) {
    return html`<div class="row search-progress">
      <${Meter} progress label="Search" value=${last ? last.read / last.total : 0} />
      <span class="muted">${last ? `Read ${number(last.read)} of ${plural(last.total, "record")}, ${plural(rows.length, "match", "matches")}` : "Reading…"}</span>
      <button type="button" class="small" onClick=${() => list.cancelSearch()}>Cancel</button>
    </div>`;
  }
  if (!last) return html`<span class="muted">${isCancelled && "Cancelled."}</span>`;
  if (received || isLive) {
    return html`<span class="muted list-status">
      <i class=${isLive && tail === "connected" ? "live-dot on" : "live-dot"} />${isLive ? TAIL_LABELS[tail] : "Paused"}: ${plural(received, "new record")}
    </span>`;
  }
  // The search counts offsets, among them markers and what compaction has removed.
  const total = last.positions ? last.total : rows.length;
  return html`<span class="muted list-status" role="status">
    ${isCancelled && "Cancelled: "}${hasConditions ? describeMatches(state) : `${number(rows.length)} of ${plural(total, "record")}`}
    ${leavesOut(last) && "; others were not read"}
  </span>`;
}

function describeMatches({ rows, last: { positions, read, total }, isCancelled, error }) {
  const matches = plural(rows.length, "match", "matches");
  if (!positions) return `${matches} in ${plural(total, "record")}`;
  const searched = `in ${number(read)} of ${plural(total, "record")}`;
  if (isCancelled || error || !rows.length) return `${matches} ${searched}`;
  return read < total ? `The first ${matches}, ${searched}; there may be more` : `The first ${matches}; there are more`;
}

const endsBeforeItBegins = (query) => ["ms", "offset"].some((unit) => Number(query[`to_${unit}`] ?? Infinity) < Number(query[`from_${unit}`]));

function Remarks({ list, state: { last, problems, skipped, error, isSearching, tail, transactions }, query, setQuery }) {
  const partition = last?.partitions.length > 1 ? last.key_partition : null;
  return html`<${Failure} error=${error} />
    ${last?.offline.length > 0 &&
    html`<${Notice} tone="warning" actions=${html`<button type="button" class="small" onClick=${() => list.restart()}>Search again</button>`}>
      The list lacks the records of ${plural(last.offline.length, "partition")} that had no leader: ${last.offline.slice(0, NAMED_MAX).join(", ")}${last.offline.length > NAMED_MAX && " and others"}.
    <//>`}
    ${last?.unsearched > 0 &&
    html`<${Notice} tone="warning" actions=${html`<button type="button" class="small" onClick=${() => setQuery({ exhaustive: 1 })}>Search them, too</button>`}>
      The search stops at each partition's first record after the end time. It leaves out ${plural(last.unsearched, "record")} from there on,
      of which some may be older, for example after an import.
    <//>`}
    ${query.live && tail === "held" &&
    html`<${Notice} tone="warning" command="ottla transactions list">
      The tail shows only committed records. New ones wait for the open transaction at offset ${transactions[0].offset} of
      partition ${transactions[0].partition}${transactions.length > 1 && `, and for those in ${plural(transactions.length - 1, "other partition")}`}.
    <//>`}
    ${endsBeforeItBegins(query) && html`<${Notice} tone="warning">The range ends before it begins: swap its From and To.<//>`}
    ${partition !== null && isSearching &&
    html`<${Notice} tone="neutral" actions=${html`<button type="button" class="small" onClick=${() => setQuery({ partitions: partition })}>Search only that one</button>`}>
      Java's and Ottla's producers now put this key into partition ${partition}. Older records, and those of librdkafka, may be in others.
    <//>`}
    ${skipped > 0 &&
    html`<${Notice} tone="warning">Skipped ${plural(skipped, "record")}: more have arrived than the page can show. A search reads all of them.<//>`}
    ${Object.entries(problems?.filter_failures ?? {}).map(([reason, count]) => html`<${Notice} tone="neutral">
      Skipped ${plural(count, "record")} for which the filter could not be evaluated: ${visible(sentence(reason))}
    <//>`)}
    ${problems?.unreadable > 0 &&
    html`<${Notice} tone="warning">${plural(problems.unreadable, "record")} cannot be read: ${sentence(problems.unreadable_reason)}<//>`}`;
}

function NoRecords({ topic, state, hasConditions, isLive }) {
  if (state.isSearching) return html`<p class=${state.last ? "empty muted" : "loading"}>No match yet.</p>`;
  if (state.error || !state.last) return null;
  const isWaiting = isLive && !["connecting", "connected"].includes(state.tail);
  if (isWaiting || state.last.positions || leavesOut(state.last)) return html`<${Empty} title="No record in what was read so far" />`;
  if (hasConditions) return html`<${Empty} title="No record matches">${isLive && "New matches appear here."}<//>`;
  return html`<${Empty} title="This topic has no records" command=${commandLine("echo hello | ottla produce {}", topic)}>
    ${isLive && "New records appear here."}
  <//>`;
}

function RecordTable({ topic, list, state, query, empty }) {
  const frame = useRef();
  const linkTo = ({ partition, offset }) => withQuery(path`/topics/${topic}/messages`, { ...query, partition, offset });
  const isOpen = (row) => `${row.partition}` === query.partition && `${row.offset}` === query.offset;
  const columns = [
    { key: "timestamp_ms", label: "Time", width: "210px", optional: true, format: (ms) => dateTime(ms, { millis: true }) },
    { key: "partition", label: "Partition", width: "76px", numeric: true, optional: true },
    { key: "offset", label: "Offset", width: "112px", numeric: true, cell: (row) => html`<a href=${linkTo(row)}>${row.offset}</a>` },
    { key: "key", label: "Key", width: "150px", cell: (row) => html`<${PayloadPreview} payload=${row.key} />` },
    { key: "value", label: "Value", cell: (row) => html`<${TransactionBadge} record=${row} /><${PayloadPreview} payload=${row.value} />` },
  ];
  function openRow(event) {
    if (!event.target.closest("a") && getSelection().isCollapsed) event.target.closest("tbody tr")?.querySelector("a")?.click();
  }
  function showNew() {
    frame.current.querySelector(".table").scrollTop = 0;
    list.holdRows(false);
  }
  return html`<div class="record-table" ref=${frame} onClick=${openRow} onScrollCapture=${(event) => list.holdRows(event.target.scrollTop > 0)}>
    ${state.held > 0 && html`<button type="button" class="primary small new-records" onClick=${showNew}>↑ ${number(state.held)} new</button>`}
    <${Table} label="Records" columns=${columns} rows=${state.rows} rowKey=${(row) => `${row.partition}:${row.offset}`}
      rowTone=${(row) => isOpen(row) && "accent"} empty=${empty} />
  </div>`;
}

function ListActions({ topic, list, state, query, setQuery }) {
  const toggleLive = () => setQuery(query.live ? { live: "" } : { live: 1, order: orderOf(query) === "oldest" ? "newest" : query.order, to_ms: "", to_offset: "" });
  return html`<${Choice} label="Order" value=${orderOf(query)} options=${[["newest", "Newest"], ["oldest", "Oldest"]]}
      onChange=${(order) => setQuery({ order, live: "" })} />
    ${state.last?.may_download &&
    html`<${DialogButton} label="Download">${(close) => html`<${DownloadDialog} topic=${topic} list=${list} onClose=${close} />`}<//>`}
    <button type="button" class="live-button" onClick=${toggleLive}>${query.live ? "Pause" : state.received ? "Resume" : "Live tail"}</button>`;
}

export default function Messages({ topic }) {
  const [query, setQuery] = useQuery();
  const [list, state] = useMessageList(topic, query);
  const mayProduce = useRights({ topic })("Produce");
  const hasConditions = CONDITIONS.some((name) => query[name]);
  const isLive = Boolean(query.live);
  const isOpen = query.partition !== undefined && query.offset !== undefined;
  function showSent({ partition, offset }) {
    setQuery({ partition, offset }, { replace: false });
    if (!isLive && !hasConditions) list.restart();
  }
  const produce = mayProduce && html`<${DialogButton} label="Produce" class="primary">
    ${(close) => html`<${ProduceDialog} topic=${topic} onSent=${showSent} onClose=${close} />`}
  <//>`;
  const hasMore = state.last?.positions && !state.isSearching && !state.isTrimmed;
  return html`<${TopicPage} topic=${topic} actions=${produce}>
    <${SearchForm} partitionCount=${state.last?.partition_count} onRepeat=${() => list.restart()} />
    <div class=${isOpen ? "messages with-record" : "messages"}>
      <${Card} flush>
        <div class="list-head">
          <${Progress} list=${list} state=${state} isLive=${isLive} hasConditions=${hasConditions} />
          <div class="row"><${ListActions} topic=${topic} list=${list} state=${state} query=${query} setQuery=${setQuery} /></div>
        </div>
        <${Remarks} list=${list} state=${state} query=${query} setQuery=${setQuery} />
        <${RecordTable} topic=${topic} list=${list} state=${state} query=${query}
          empty=${html`<${NoRecords} topic=${topic} state=${state} hasConditions=${hasConditions} isLive=${isLive} />`} />
        ${hasMore && html`<div class="list-foot">
          ${state.rows.length < ROWS_MAX
            ? html`<button type="button" class="small" onClick=${() => list.search()}>${state.isCancelled || state.error ? "Continue" : `Show ${orderOf(query) === "newest" ? "older" : "newer"} records`}</button>`
            : html`<span class="muted">The list is full. Narrow the search, or download its records.</span>`}
        </div>`}
      <//>
      ${isOpen && html`<${RecordPanel} key="${query.partition}:${query.offset}" topic=${topic} mayProduce=${mayProduce} onSent=${showSent} />`}
    </div>
  <//>`;
}
