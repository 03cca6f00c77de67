// One record beside the list. `?partition=P&offset=O` opens it.
import { request, useRequest } from "../ui/api.js";
import { Badge, CopyButton, Loaded } from "../ui/components.js";
import { DialogButton, FormDialog, toast } from "../ui/dialog.js";
import { dateTime } from "../ui/format.js";
import { path, recordUrl, useQuery, withQuery } from "../ui/location.js";
import { html, PREFIX, useEffect, useRef, useState } from "../ui/preact.js";
import { RecordDetails } from "../ui/record.js";
import { isEditable, ProduceDialog } from "./messages_dialogs.js";
import { FORMATS } from "./messages_search.js";

const LABELS = {
  aborted: ["Aborted", "critical", "Its transaction was aborted. Consumers with read_committed skip it."],
  pending: ["Pending", "warning", "It is in or behind an open transaction. Consumers with read_committed wait."],
};

export function TransactionBadge({ record, explains }) {
  if (!record.transaction) return null;
  const [label, tone, meaning] = LABELS[record.transaction];
  return html`<${Badge} tone=${tone} title=${meaning}>${label}<//> ${explains && meaning}`;
}

function SendAgain({ topic, record, address, onSent }) {
  async function resend() {
    const sent = await request("POST", `${address}/resend`);
    toast(`Sent again as offset ${sent.offset} of partition ${sent.partition}.`);
    onSent(sent);
  }
  return html`<${DialogButton} label="Resend" class="small">
      ${(close) => html`<${FormDialog} title="Resend offset ${record.offset}" submit="Resend" onSubmit=${resend} onClose=${close}>
        <p>This appends the same key, value and headers to partition ${record.partition}, byte for byte. All groups that read the topic get the record again.</p>
      <//>`}
    <//>
    ${isEditable(record) && html`<${DialogButton} label="Edit a copy" class="small">
      ${(close) => html`<${ProduceDialog} topic=${topic} original=${record} onSent=${onSent} onClose=${close} />`}
    <//>`}`;
}

export function RecordPanel({ topic, mayProduce, onSent }) {
  const [{ partition, offset }, setQuery] = useQuery();
  const [format, setFormat] = useState("");
  const address = path`/topics/${topic}/messages/${partition}/${offset}`;
  const result = useRequest(withQuery(address, { format }));
  const panel = useRef();
  useEffect(() => panel.current.focus(), [address]);
  const close = () => setQuery({ partition: "", offset: "" });
  const link = location.origin + PREFIX + recordUrl(topic, partition, offset);
  const formats = html`<select aria-label="Format of values" onChange=${(event) => setFormat(event.target.value)}>
    ${FORMATS.map(([value, label]) => html`<option value=${value} selected=${value === format}>${label}</option>`)}
  </select>`;
  return html`<section class="card record-panel" aria-label="Record" tabindex="-1" ref=${panel}
    onKeyDown=${(event) => event.key === "Escape" && !event.target.closest("dialog") && close()}>
    <div class="card-head">
      <div>
        <h2>Partition ${partition}, offset ${offset}</h2>
        <p class="muted">${result.data ? dateTime(result.data.timestamp_ms, { millis: true }) : "\u00a0"}</p>
      </div>
      <button type="button" class="quiet" aria-label="Close the record" onClick=${close}>✕</button>
    </div>
    <div class="card-body stack">
      <${Loaded} result=${result}>
        ${(record) => html`<div class="row">
            <${CopyButton} label="Copy link" text=${link} />
            ${record.key.format !== "null" && html`<a class="button small" href=${withQuery(path`/topics/${topic}/trace`, { partition, offset })}>Trace its key</a>`}
            ${mayProduce && html`<${SendAgain} topic=${topic} record=${record} address=${address} onSent=${onSent} />`}
          </div>
          ${record.transaction && html`<p><${TransactionBadge} record=${record} explains /></p>`}
          <${RecordDetails} record=${record} valueActions=${!record.is_masked && formats} />`}
      <//>
    </div>
  </section>`;
}
