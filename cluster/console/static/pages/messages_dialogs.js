// The dialogs for producing a record and for downloading the records of a search.
import { ApiError, request, saveFile, stream } from "../ui/api.js";
import { Field, Notice } from "../ui/components.js";
import { FormDialog, toast } from "../ui/dialog.js";
import { number, plural } from "../ui/format.js";
import { path, withQuery } from "../ui/location.js";
import { html, useEffect, useMemo, useState } from "../ui/preact.js";
import { scheduledRecords, useScheduledCount } from "./topic/scheduled.js";

const VALUE_FORMATS = [["json", "JSON"], ["text", "Text"], ["protobuf", "Protobuf, written as JSON"], ["msgpack", "MessagePack, written as JSON"], ["hex", "Bytes in hex"], ["null", "No value (tombstone)"]];
const isWhole = (payload, formats) => formats.includes(payload.format) && !payload.is_cut && !payload.note;
const isOneLine = (payload, formats) => isWhole(payload, formats) && !/[\r\n]/.test(payload.text);

/** Whether the form can show all of a record. A copy of another record would silently differ from it. */
export function isEditable({ key, value, headers, header_count, is_masked }) {
  return (
    !is_masked &&
    isOneLine(key, ["text", "null"]) &&
    (key.format === "null" || key.text !== "") &&
    !value.text.includes("\r") &&
    isWhole(value, ["json", "protobuf", "text", "hex", "null"]) &&
    headers.length === header_count &&
    headers.every((each) => isOneLine(each.value, ["text"]) && !/[=\r\n]/.test(each.name))
  );
}

function parseHeaders(text) {
  return text.split(/\r?\n/).filter((line) => line.trim()).map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new ApiError(`The header "${line}" is invalid: write name=value.`, 400);
    return [line.slice(0, at), line.slice(at + 1)];
  });
}

/** original: a record whose contents fill the form. onSent: gets the position of the new record. */
export function ProduceDialog({ topic, original, onSent, onClose }) {
  const [format, setFormat] = useState(original?.value.format ?? "json");
  async function produce({ key, value, headers, partition }) {
    const sent = await request("POST", path`/topics/${topic}/messages`, {
      key: key || null,
      value: format === "null" ? null : value,
      value_format: format === "null" ? "text" : format,
      headers: parseHeaders(headers),
      partition: partition === "" ? null : Number(partition),
    });
    toast(`Produced offset ${sent.offset} of partition ${sent.partition}.`);
    onSent(sent);
  }
  return html`<${FormDialog} wide title="Produce to ${topic}" submit="Produce" onSubmit=${produce} onClose=${onClose}>
    <div class="fields">
      <${Field} name="key" label="Key" placeholder="none" defaultValue=${original?.key.text} />
      <${Field} name="partition" label="Partition" type="number" min="0" placeholder="chosen by the key" defaultValue=${original?.partition} />
      <${Field} as="select" label="Format" value=${format} onChange=${(event) => setFormat(event.target.value)}>
        ${VALUE_FORMATS.map(([value, label]) => html`<option value=${value}>${label}</option>`)}
      <//>
    </div>
    <${Field} as="textarea" name="value" label="Value" rows="10" disabled=${format === "null"} defaultValue=${original?.value.text}
      hint=${format === "json" ? "In a topic with console.protobuf.message, JSON is stored as Protobuf." : undefined} />
    <${Field} as="textarea" name="headers" label="Headers" rows="2" hint="One per line, as name=value."
      defaultValue=${original?.headers.map((each) => `${each.name}=${each.value.text}`).join("\n")} />
  <//>`;
}

/** Returns the first event of a search, which says what it covers now. Throws ApiError. */
async function extentOf({ base, selection }) {
  for await (const event of stream("GET", withQuery(base, { ...selection, limit: 1 }))) return event;
}

/** Says beforehand what the file may lack. Closing it stops the download. */
export function DownloadDialog({ topic, list, onClose }) {
  const { base, selection } = list;
  const { last, rows } = list.state.value;
  const [extent, setExtent] = useState(last);
  const [limit, setLimit] = useState("100000");
  const scheduled = useScheduledCount(topic);
  const [format, setFormat] = useState("jsonl");
  const abort = useMemo(() => new AbortController(), []);
  useEffect(() => () => abort.abort(), []);
  const stopped = (error) => (abort.signal.aborted ? toast("Stopped. No file was saved.", "warning") : Promise.reject(error));
  // An import must get the records of a key in their order.
  const order = format === "jsonl" ? "oldest" : selection.order;
  // A finished search knows how many of its records match.
  const isCut = ({ total }) => limit > 0 && (!last.positions && total === last.total ? rows.length : total) > limit;
  async function download(values) {
    const present = await extentOf(list);
    setExtent(present);
    // The topic has grown, so there is a new warning to read.
    if ((isCut(present) && !isCut(extent)) || (present.unsearched && !extent.unsearched)) return false;
    await saveFile(withQuery(`${base}/download`, { ...selection, ...values, order }), abort.signal).catch(stopped);
  }
  return html`<${FormDialog} title="Download records" submit="Download" onSubmit=${download} onClose=${onClose}>
    <p>The file contains the records that match the search, ${order} first, including those that the list does not show yet.</p>
    <p>Keep this dialog open until the file is complete. If some records are pending, it waits until their transaction has ended or timed out.</p>
    ${scheduled.data?.records !== 0 && html`<p>The file lacks what is not in the topic yet: ${scheduledRecords(scheduled)}.</p>`}
    <div class="fields">
      <${Field} as="select" name="file_format" label="File" onChange=${(event) => setFormat(event.target.value)}>
        <option value="jsonl">Exact records, for ottla produce --records</option>
        <option value="decoded">A view: decoded JSON lines</option>
        <option value="csv">A view: CSV</option>
      <//>
      <${Field} name="limit" label="At most" type="number" required min="1" max="1000000" value=${limit} onInput=${(event) => setLimit(event.target.value)} />
    </div>
    ${isCut(extent) &&
    html`<${Notice} tone="warning" role="status">
      The search covers ${plural(extent.total, "record")}, and the file ends after ${number(limit)} that match. So it may lack
      the ${order === "oldest" ? "newest" : "oldest"} ${number(extent.total - limit)}: raise the limit, or narrow the search.
    <//>`}
    ${extent.unsearched > 0 &&
    html`<${Notice} tone="warning" role="status">Like the search, the file leaves out ${plural(extent.unsearched, "record")} behind the first ones after the end time.<//>`}
  <//>`;
}
