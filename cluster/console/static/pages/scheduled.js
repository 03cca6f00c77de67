// The records that wait for a topic, in pages. `?key=K` filters them, and `?page=TOKEN` names a later page.
import { request, useRequest } from "../ui/api.js";
import { Card, Empty, Failure, Loaded, Notice, Stat, Stats, TopicPage } from "../ui/components.js";
import { FormDialog } from "../ui/dialog.js";
import { dateTime, number, plural, UNKNOWN } from "../ui/format.js";
import { path, useQuery, withQuery } from "../ui/location.js";
import { html, useState } from "../ui/preact.js";
import { PayloadPreview, visible } from "../ui/record.js";
import { useRights } from "../ui/session.js";
import { scheduledRecords, ScheduledTable, useScheduledCount } from "./topic/scheduled.js";

function CancelOne({ record: { id, name, key, cron, deliver_at_ms }, cancel, onClose }) {
  return html`<${FormDialog} title="Cancel ${name ? visible(name) : "a scheduled record"}" submit="Cancel the record" danger
    onSubmit=${() => cancel({ id })} onClose=${onClose}>
    <p>This permanently removes the record that is due at ${dateTime(deliver_at_ms)}${cron && ", and all later runs of its schedule"}.</p>
    ${key && html`<p>Key: <${PayloadPreview} payload=${key} /></p>`}
  <//>`;
}

/** Counts again, because the page's count may be old. */
function CancelAll({ topic, cancel, onClose }) {
  const count = useScheduledCount(topic);
  return html`<${FormDialog} title="Cancel all for ${topic}" submit="Cancel the records" danger confirmName=${topic}
    disabled=${!count.data && !count.error} onSubmit=${() => cancel({ everything: true })} onClose=${onClose}>
    <p>This permanently removes ${scheduledRecords(count)}, whatever their key, and any that were scheduled since this count.
      Cron schedules end, too.</p>
    <p class="muted">After an error, some may be cancelled: try again.</p>
    <${Failure} error=${count.error} />
  <//>`;
}

/** It stays on the page, because a toast that says "too late" is easily missed. */
function Answer({ cancelled, too_late }) {
  return html`<${Notice} role="status" tone=${too_late ? "warning" : cancelled ? "ok" : "accent"}>
    ${cancelled > 0 && `Cancelled ${plural(cancelled, "record, which never appears", "records, which never appear")}. `}
    ${too_late > 0 && `It is too late for ${plural(too_late, "record, which still appears", "records, which still appear")}.`}
    ${!cancelled && !too_late && "Nothing waits, so nothing was cancelled. What was listed has appeared, or was replaced or cancelled before."}
  <//>`;
}

function Counts({ count: { data, error } }) {
  return html`<${Stats}>
    <${Stat} label="Scheduled records" value=${data ? number(data.records) : UNKNOWN} note=${error ? "unknown at the moment" : "in the whole topic"} />
    <${Stat} label="Held back" value=${data ? number(data.held) : UNKNOWN} tone=${data?.held ? "critical" : undefined} note=${data && visible(data.held_because)} />
  <//>`;
}

function RecordsPage({ topic, records, next_page, onCancel }) {
  const [{ key, page }] = useQuery();
  const link = (label, to) => html`<a href=${withQuery(path`/topics/${topic}/scheduled`, { key, page: to })}>${label}</a>`;
  const extent = next_page ? " on this page, and more may follow" : page ? " on this last page" : "";
  const title = `No ${page ? "further " : ""}record ${key ? "with this key " : ""}waits.`;
  return html`<${Card} flush title=${key ? `With the key ${visible(key)}` : "The earliest first"} note=${plural(records.length, "record") + extent}
    actions=${html`${page && link("First page")}${next_page && link("Next page", next_page)}`}>
    <${ScheduledTable} records=${records} onCancel=${onCancel} empty=${html`<${Empty} title=${title} unknown=${!!next_page} />`} />
  <//>`;
}

export default function Scheduled({ topic }) {
  const [{ key, page }, setQuery] = useQuery();
  // Each coordinator passes over all of its records for a page, so it is not repeated by itself.
  const list = useRequest(withQuery(path`/topics/${topic}/messages/scheduled`, { key, page }));
  const count = useScheduledCount(topic);
  const may = useRights({ topic });
  const [chosen, setChosen] = useState();
  const [answer, setAnswer] = useState();
  function reload() {
    list.reload();
    count.reload();
  }
  async function cancel(what) {
    setAnswer();
    setAnswer(await request("DELETE", path`/topics/${topic}/scheduled`, what).finally(reload));
  }
  function filter(event) {
    event.preventDefault();
    setQuery({ key: event.target.elements.key.value, page: "" }, { replace: false });
    reload();
  }
  // To cancel the records of all publishers, the right to write is not enough.
  const offersAll = may("DeleteRecords") && count.data?.records !== 0;
  return html`<${TopicPage} topic=${topic} actions=${offersAll && html`<button type="button" class="danger" onClick=${() => setChosen("all")}>Cancel all</button>`}>
    ${answer && html`<${Answer} ...${answer} />`}
    <${Counts} count=${count} />
    <form class="row" onSubmit=${filter}>
      <input key=${key} name="key" type="search" class="search" data-search aria-label="Key (exact)" placeholder="Key (exact)" defaultValue=${key} />
      <button class="primary">Filter</button>
      <button type="button" onClick=${reload}>Refresh</button>
    </form>
    <${Loaded} result=${list}>${(data) => html`<${RecordsPage} topic=${topic} ...${data} onCancel=${may("CancelScheduled") && setChosen} />`}<//>
    ${chosen && html`<${chosen === "all" ? CancelAll : CancelOne} topic=${topic} record=${chosen} cancel=${cancel} onClose=${() => setChosen()} />`}
  <//>`;
}
