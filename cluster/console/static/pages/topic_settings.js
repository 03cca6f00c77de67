// The settings of a topic.
import { request, useRequest } from "../ui/api.js";
import { Badge, Card, Check, Empty, Field, Loaded, Prose, Search, TopicPage } from "../ui/components.js";
import { FormDialog, toast } from "../ui/dialog.js";
import { bytes, duration, parseBytes, parseDuration, plural } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { path, useQuery } from "../ui/location.js";
import { html, loadStyles, useState } from "../ui/preact.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";

await loadStyles(import.meta.url);

const RELOAD_EVERY_MS = 5000;
const INT64_MAX = "9223372036854775807";
const SOURCES = { topic: "This topic", broker: "Node", cluster: "Cluster", static: "Node's file", default: "Default" };

const UNITS = {
  ms: { format: duration, parse: parseDuration, advice: "Milliseconds, or a time such as 7 days or 1 h 30 min." },
  bytes: { format: bytes, parse: parseBytes, advice: "Bytes, or a size such as 500 MB or 1 GiB." },
};
const unitOf = (name) => UNITS[name.split(".").at(-1)];

/** Returns the number for a text with units. Any other text goes to the node unchanged, which says what it accepts. */
function inDigits(name, text) {
  if (!unitOf(name)) return text;
  if (text.trim() !== "no limit") return String(unitOf(name).parse(text) ?? text);
  return name.startsWith("retention.") ? "-1" : INT64_MAX;
}

/** Returns what a value means, or "": milliseconds or bytes in a readable unit, or the value that is in force instead. */
function inWords(name, value, replicas) {
  if (name === "min.insync.replicas" && Number(value) > replicas) return `${replicas} is in force, because the topic has ${plural(replicas, "replica")}`;
  const format = unitOf(name)?.format;
  if (!format || !/^(-1|\d+)$/.test(value)) return "";
  if (value === "-1" || Number(value) > Number.MAX_SAFE_INTEGER) return "no limit";
  return Number(value) < 1000 ? "" : format(Number(value));
}

function Value({ name, value, replicas }) {
  if (!value) return html`<span class="muted">empty</span>`;
  const words = inWords(name, value, replicas);
  return html`<code>${value}</code>${words && html`<p class="hint">${words}</p>`}`;
}

function ChangeSetting({ setting: { name, value, description, replicas }, onChange, onClose }) {
  const [typed, setTyped] = useState(value);
  const digits = inDigits(name, typed);
  const hint = digits === typed ? inWords(name, typed, replicas) || unitOf(name)?.advice : `= ${digits}`;
  return html`<${FormDialog} title="Change ${name}" submit="Save" onSubmit=${() => onChange({ set: { [name]: digits } })} onClose=${onClose}>
    <p class="muted"><${Prose} text=${description} /></p>
    <${Field} label="Value" class="mono" value=${typed} onInput=${(event) => setTyped(event.target.value)} hint=${hint} />
  <//>`;
}

function ResetSetting({ setting: { name, value, inherited, replicas }, onChange, onClose }) {
  const shown = (each) => html`<code>${each || "empty"}</code>${inWords(name, each, replicas) && ` (${inWords(name, each, replicas)})`}`;
  return html`<${FormDialog} title="Reset ${name}" submit="Reset" onSubmit=${() => onChange({ reset: [name] })} onClose=${onClose}>
    <p>The value changes from ${shown(value)} to ${inherited === null ? "its default" : shown(inherited)}, and then follows the cluster's setting.</p>
  <//>`;
}

function columnsOf(open) {
  const button = (label, View, setting) => html`<button type="button" class="small" aria-label="${label} ${setting.name}"
    onClick=${() => open({ View, setting })}>${label}</button>`;
  return [
    { key: "name", label: "Setting", wrap: true, cell: (row) => html`<b>${row.name}</b><p class="hint optional"><${Prose} text=${row.description} /></p>` },
    { key: "value", label: "Value", width: "200px", wrap: true, cell: (row) => html`<${Value} ...${row} />` },
    {
      key: "source",
      label: "Source",
      width: "110px",
      optional: true,
      cell: ({ source }) => source === "default"
        ? html`<span class="muted">Default</span>`
        : html`<${Badge} tone=${source === "topic" ? "accent" : "neutral"}>${SOURCES[source] ?? source}<//>`,
    },
    open && {
      key: "actions",
      width: "160px",
      cell: (row) => !row.read_only && html`<div class="row end">
        ${row.source === "topic" && button("Reset", ResetSetting, row)} ${button("Change", ChangeSetting, row)}
      </div>`,
    },
  ].filter(Boolean);
}

export default function TopicSettings({ topic }) {
  const address = path`/topics/${topic}/settings`;
  const result = useRequest(address, { everyMs: RELOAD_EVERY_MS });
  const replicas = useLive(path`/topics/${topic}`).data?.summary.replication_factor;
  const may = useRights({ topic });
  const [{ q = "", own }, setQuery] = useQuery();
  const [dialog, setDialog] = useState();
  async function change(changes) {
    await request("POST", address, changes);
    toast(`${dialog.setting.name} was ${changes.set ? "changed" : "reset"}.`);
    result.reload();
  }
  const isOwn = (each) => each.source === "topic";
  const matches = (each) => (!own || isOwn(each)) && `${each.name} ${each.description}`.toLowerCase().includes(q.trim().toLowerCase());
  return html`<${TopicPage} topic=${topic}>
    <${Loaded} result=${result}>
      ${({ settings }) => html`<div class="row toolbar">
          <${Search} label="Filter settings" />
          <${Check} label="Only those set on this topic" checked=${!!own} onChange=${(event) => setQuery({ own: event.target.checked && "1" })} />
        </div>
        <${Card} flush>
          <${Table} label="Settings" columns=${columnsOf(may("AlterConfigs") && setDialog)} rowKey=${(row) => row.name}
            rows=${settings.filter(matches).map((each) => ({ ...each, replicas })).sort((a, b) => isOwn(b) - isOwn(a))}
            empty=${html`<${Empty} title="No setting matches." />`} />
        <//>`}
    <//>
    ${dialog && html`<${dialog.View} setting=${dialog.setting} onChange=${change} onClose=${() => setDialog()} />`}
  <//>`;
}
