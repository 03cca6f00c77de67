// The latest records of a key, their state in each group, and its scheduled records.
// `?partition=P&offset=O` names the key by a record.
import { useRequest } from "../ui/api.js";
import { Badge, Card, Empty, Loaded, Notice, TopicPage } from "../ui/components.js";
import { dateTime } from "../ui/format.js";
import { navigate, path, recordUrl, useQuery, withQuery } from "../ui/location.js";
import { html } from "../ui/preact.js";
import { PayloadPreview, visible } from "../ui/record.js";
import { Table } from "../ui/table.js";
import { ScheduledTable } from "./topic/scheduled.js";

const STATES = {
  ready: ["Ready", "neutral"],
  behind: ["Behind", "warning"],
  "in-progress": ["In progress", "accent"],
  retry: ["Waits for a retry", "warning"],
  dead: ["Dead", "critical"],
  finished: ["Finished", "ok"],
  unknown: ["Unknown", "neutral"],
};

function Detail({ detail, exception, message }) {
  return html`${visible(detail)}
    ${(exception || message) && html`<div><span class="muted">Last failure: </span><b>${visible(exception)}</b> ${visible(message)}</div>`}`;
}

const COLUMNS = [
  { key: "group", label: "Group", width: "22%", cell: ({ group }) => html`<a href=${path`/groups/${group}`}>${visible(group)}</a>` },
  { key: "state", label: "State", width: "170px", cell: ({ state }) => html`<${Badge} tone=${STATES[state][1]}>${STATES[state][0]}<//>` },
  { key: "detail", label: "Detail", wrap: true, cell: (row) => html`<${Detail} ...${row} />` },
];

function TracedRecord({ topic, record, groups }) {
  const place = `Partition ${record.partition}, offset ${record.offset}`;
  const title = html`<a href=${recordUrl(topic, record.partition, record.offset)}>${place}</a>`;
  const note = html`${dateTime(record.timestamp_ms, { millis: true })} · <${PayloadPreview} payload=${record.value} />`;
  return html`<${Card} title=${title} note=${note} flush>
    ${groups.length > 0 && html`<${Table} label=${place} columns=${COLUMNS} rows=${groups} rowKey=${(row) => row.group} />`}
  <//>`;
}

/** Says when the view is not about the latest records, or lacks the record that the user came from. */
function Scope({ base, records, partition, offset, up_to_record }) {
  const link = (more, label) => html`<a href=${withQuery(base, { partition, offset, ...more })}>${label}</a>`;
  if (up_to_record) return html`<${Notice}>Only partition ${partition} up to offset ${offset} was searched. ${link({}, "Show the latest records")}<//>`;
  if (!offset || records.some(({ record }) => `${record.partition}:${record.offset}` === `${partition}:${offset}`)) return null;
  return html`<${Notice}>Offset ${offset} of partition ${partition} is not among these. ${link({ up_to_record: true }, "Show the records up to it")}<//>`;
}

export default function Trace({ topic }) {
  const [{ key, partition, offset, up_to_record }] = useQuery();
  const query = { key, partition, offset, up_to_record };
  const base = path`/topics/${topic}/trace`;
  // A trace reads much, so it is not repeated by itself.
  const result = useRequest(key || offset ? withQuery(path`/topics/${topic}/messages/trace`, query) : null);
  function traceTypedKey(event) {
    event.preventDefault();
    navigate(withQuery(base, { key: event.target.elements.key.value }));
    result.reload();
  }
  return html`<${TopicPage} topic=${topic}>
    <form class="row" onSubmit=${traceTypedKey}>
      <input key=${key} name="key" type="search" class="search" data-search required aria-label="Key (exact)" placeholder="Key (exact)" defaultValue=${key} />
      <button class="primary">Trace</button>
      ${result.data && html`<button type="button" onClick=${result.reload}>Refresh</button>`}
    </form>
    ${(key || offset) && html`<${Loaded} result=${result}>
      ${({ key: traced, records, scheduled, more_scheduled, notes, is_partial }) => html`<h2>The latest records of <${PayloadPreview} payload=${traced} /></h2>
        <${Scope} base=${base} records=${records} partition=${partition} offset=${offset} up_to_record=${up_to_record} />
        ${notes.map((note) => html`<${Notice} tone="warning">${visible(note)}<//>`)}
        ${records.length === 0 && html`<${Card}><${Empty} title="No record in the topic has this key." unknown=${is_partial} /><//>`}
        ${records.map((each) => html`<${TracedRecord} topic=${topic} ...${each} />`)}
        <${Card} title="Scheduled records" flush>
          <${ScheduledTable} records=${scheduled ?? []}
            empty=${html`<${Empty} title="No record with this key waits." unknown=${scheduled === null || more_scheduled} />`} />
        <//>`}
    <//>`}
  <//>`;
}
