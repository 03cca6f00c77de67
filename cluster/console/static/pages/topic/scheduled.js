// The table and the count of a topic's scheduled records, which several pages and dialogs show.
import { useRequest } from "../../ui/api.js";
import { Ago, Badge, Prose } from "../../ui/components.js";
import { dateTime, plural, sentence } from "../../ui/format.js";
import { path } from "../../ui/location.js";
import { html } from "../../ui/preact.js";
import { PayloadPreview, visible } from "../../ui/record.js";
import { Table } from "../../ui/table.js";

/** Returns the result of `useRequest`. After an error it has no data, because an earlier count may be wrong by now. */
export function useScheduledCount(topic) {
  const result = useRequest(path`/topics/${topic}/scheduled-count`);
  return result.error ? { ...result, data: undefined } : result;
}

/** "3 scheduled records", for a result of `useScheduledCount`. */
export function scheduledRecords({ data }) {
  return data ? plural(data.records, "scheduled record") : "an unknown number of scheduled records";
}

const content = (payload) => (payload ? html`<${PayloadPreview} payload=${payload} />` : html`<span class="payload-absent">too large to show</span>`);

function due({ deliver_at_ms, cron, time_zone }) {
  return html`${dateTime(deliver_at_ms)}<div class="muted"><${Ago} ms=${deliver_at_ms} /></div>
    ${cron && html`<div><code>${visible(cron)}</code> ${visible(time_zone)}</div>`}`;
}

function state({ held_because }) {
  if (!held_because) return html`<${Badge}>Waits<//>`;
  return html`<${Badge} tone="critical">Held back<//><div><${Prose} text=${visible(sentence(held_because))} /></div>`;
}

const COLUMNS = [
  { key: "deliver_at_ms", label: "Due", width: "175px", wrap: true, cell: due },
  { key: "name", label: "Name", width: "160px", wrap: true, cell: ({ name }) => (name ? visible(name) : html`<span class="payload-absent">no name</span>`) },
  { key: "key", label: "Key", width: "130px", cell: (row) => content(row.key) },
  { key: "value", label: "Value", width: "300px", cell: (row) => content(row.value) },
  { key: "held_because", label: "State", width: "220px", wrap: true, cell: state },
];

/** It cannot be sorted, because the records may be only the first ones. onCancel: gives each row a button. */
export function ScheduledTable({ records, onCancel, empty }) {
  const cancel = { key: "id", width: "100px", cell: (row) => html`<button type="button" class="small" onClick=${() => onCancel(row)}>Cancel</button>` };
  return html`<${Table} fixed label="Scheduled records" columns=${onCancel ? [...COLUMNS, cancel] : COLUMNS} rows=${records}
    rowKey=${(row) => row.id} empty=${empty} />`;
}
