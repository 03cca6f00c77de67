// The details of a dead letter, and the dialogs that edit, redrive and discard dead letters.
import { request, stream, useRequest } from "../../ui/api.js";
import { Ago, Badge, Facts, Field, Loaded, Meter, Notice } from "../../ui/components.js";
import { ActionButton, Dialog, FormDialog, toast } from "../../ui/dialog.js";
import { number, plural } from "../../ui/format.js";
import { path } from "../../ui/location.js";
import { html, useEffect, useMemo, useState } from "../../ui/preact.js";
import { RecordDetails } from "../../ui/record.js";
import { useRights } from "../../ui/session.js";
import { changedUrl, mayDecide, Position, useMaySeeSources } from "./parts.js";

const LINE_END = /\r\n?|\n/g;
const VERDICTS = {
  redrive: {
    verb: "Redrive",
    past: "redriven",
    effect: "The group's workers get each record once more. Records with the same key stay in order, and newer records with that key wait for them.",
  },
  discard: { verb: "Discard", past: "discarded", effect: "No worker gets these records. Newer records that wait for them are then processed." },
};

async function decide(group, verdict, selection, onProgress, signal) {
  let last;
  for await (last of stream("POST", path`/groups/${group}/dead-letters/${verdict}`, selection, signal)) onProgress?.(last);
  toast(`${plural(last.done, "dead letter")} ${VERDICTS[verdict].past}.`);
}

/** Asks before it redrives or discards. subject: the selected dead letters in words. Closing it stops the work. */
export function Decision({ group, verdict, selection, subject, onDone, onClose }) {
  const [progress, setProgress] = useState();
  const abort = useMemo(() => new AbortController(), []);
  useEffect(() => () => abort.abort(), []);
  const { verb, past, effect } = VERDICTS[verdict];
  const stopped = (error) => (abort.signal.aborted ? toast(`Stopped. Dead letters that were not ${past} are still open.`, "warning") : Promise.reject(error));
  const submit = () => decide(group, verdict, selection, setProgress, abort.signal).then(onDone, stopped);
  return html`<${FormDialog} title="${verb} ${subject}" submit=${verb} danger=${verdict === "discard"} onSubmit=${submit} onClose=${onClose}>
    <p>${effect}</p>
    ${progress &&
    html`<div role="status">
      <${Meter} progress label="Progress" value=${progress.done / progress.total} />
      <p class="hint">${number(progress.done)} of ${number(progress.total)} ${past}</p>
    </div>`}
  <//>`;
}

/** A text area turns all line ends into \n. Gives each line its end back, and a new line that of its neighbour. */
function withLineEnds(original, edited) {
  const [before, after] = [original, edited].map((text) => text.split(LINE_END));
  const ends = original.match(LINE_END) ?? [];
  const changed = after.findIndex((line, index) => line !== before[index]);
  const same = changed < 0 ? after.length : changed;
  // The lines from the first changed one on are counted from the end.
  const endOf = (index) => ends[index < same ? index : Math.max(index + before.length - after.length, same)] ?? ends.at(-1) ?? "\n";
  return after.map((line, index) => (index ? endOf(index - 1) : "") + line).join("");
}

function Edit({ address, detail: { row, record }, onSaved, onClose }) {
  const [text, setText] = useState(record.value.text);
  const hint = useMemo(() => {
    try {
      if (["json", "protobuf"].includes(record.value.format)) JSON.parse(text);
      return "A worker gets this value when the dead letter is redriven. The key and the headers are unchanged.";
    } catch (error) {
      return `The old value was JSON, and this one is not: ${error.message}`;
    }
  }, [text]);
  async function save() {
    await request("POST", `${address}/value`, { value: withLineEnds(record.value.text, text) });
    toast(`Dead letter ${row.number} was edited.`);
    onSaved();
  }
  return html`<${FormDialog} title="Edit dead letter ${row.number}" wide submit="Save" onSubmit=${save} onClose=${onClose}>
    <${Field} label="Value" as="textarea" rows="12" value=${text} onInput=${(event) => setText(event.target.value)} hint=${hint} />
  <//>`;
}

function Content({ detail: { row, record, traceback, earlier_of_key }, children }) {
  const facts = [
    ["Status", html`<${Badge} tone=${row.status === "waiting" ? "warning" : "neutral"}>${row.status}<//> ${row.is_edited && html`<${Badge}>edited<//>`}`],
    ["Exception", html`<b>${row.exception}</b> ${row.message}`],
    ["Given up", html`<${Ago} ms=${row.given_up_ms} />, after ${plural(row.attempts, "attempt")}`],
    ["Read from", html`<${Position} ...${row} />`],
  ];
  const ofKey = changedUrl({ key: row.key.text, exception: "", exception_name: "", number: "", start: "" });
  return html`<div class="stack">
    <${Facts} items=${facts} />
    ${earlier_of_key > 0 && row.status === "waiting" &&
    html`<${Notice} tone="warning">
      This key has ${plural(earlier_of_key, "older dead letter")}. To keep their order, redrive${" "}
      ${row.key.format === "text" ? html`<a href=${ofKey}>all dead letters with this key</a>` : "those first"}.
    <//>`}
    ${children}
    <${RecordDetails} record=${record} />
    ${traceback && html`<section class="payload"><h3>Traceback</h3><pre tabindex="0">${traceback}</pre></section>`}
  </div>`;
}

export function DeadLetterDetails({ group, chosen, onClose }) {
  const address = path`/groups/${group}/dead-letters/${chosen}`;
  const result = useRequest(address);
  const logs = result.data ? [result.data.log_topic, result.data.retry_log] : [];
  const may = useRights({ topic: logs });
  const maySeeSource = useMaySeeSources(result.data ? [result.data.row.topic] : []);
  const [view, setView] = useState("details");
  const back = () => setView("details");
  const selection = { numbers: [chosen] };
  if (view === "edit") return html`<${Edit} address=${address} detail=${result.data} onSaved=${result.reload} onClose=${back} />`;
  if (view === "discard") {
    return html`<${Decision} group=${group} verdict="discard" selection=${selection} subject="dead letter ${chosen}" onDone=${onClose} onClose=${back} />`;
  }
  return html`<${Dialog} title="Dead letter ${chosen} of ${group}" wide onClose=${onClose}>
    <${Loaded} result=${result}>
      ${(detail) => html`<${Content} detail=${detail}>
        ${may("Produce", [detail.log_topic]) && detail.row.status === "waiting" &&
        html`<div class="row">
          ${mayDecide(may, logs) && maySeeSource && html`<${ActionButton} class="primary" action=${() => decide(group, "redrive", selection).then(onClose)}>Redrive<//>`}
          ${detail.is_editable && html`<button type="button" onClick=${() => setView("edit")}>Edit</button>`}
          ${mayDecide(may, logs) && html`<button type="button" class="danger" onClick=${() => setView("discard")}>Discard</button>`}
        </div>`}
      <//>`}
    <//>
  <//>`;
}
