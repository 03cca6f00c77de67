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
  ms: { format: duration, parse: parseDuration, advice: "A time such as 7 days, 1 h 30 min or 500 ms.", examples: (n) => `${n} days or ${n} ms` },
  bytes: { format: bytes, parse: parseBytes, advice: "A size such as 500 MB or 1 GiB.", examples: (n) => `${n} GB or ${n} bytes` },
};
const unitOf = (name) => UNITS[name.split(".").at(-1)];
/** Whoever types 7 for a retention hardly means 7 ms, and the mistake cannot be undone. */
const lacksUnit = (name, text) => name.includes("retention.") && !!unitOf(name) && Number(text) > 0 && Number.isSafeInteger(Math.round(text));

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

/** Returns whether a limit applies under a cleanup.policy. */
function applies(name, policy) {
  if (name === "retention.finished.ms") return policy === "delete";
  return !/^(local\.)?retention\./.test(name) || policy.includes("delete");
}

function Value({ name, value, replicas, policy }) {
  if (!value) return html`<span class="muted">empty</span>`;
  const words = applies(name, policy) ? inWords(name, value, replicas) : `does not apply, because cleanup.policy is ${policy || "empty"}`;
  return html`<code>${value}</code>${words && html`<p class="hint">${words}</p>`}`;
}

/** A dialog that sends `changes`. If they can delete records, it says so first, and asks for the topic's name. */
function SettingDialog({ topic, changes, submit, onChange, children, ...dialog }) {
  const [checked, setChecked] = useState({});
  const deleting = checked.changes === JSON.stringify(changes) && checked.deleting;
  async function send() {
    if (!deleting) {
      const found = await request("POST", path`/topics/${topic}/settings`, { ...changes, dry_run: true });
      if (found.deleting.length) {
        setChecked({ changes: JSON.stringify(changes), deleting: found.deleting.join(", ") });
        return false;
      }
    }
    await onChange(changes);
  }
  return html`<${FormDialog} ...${dialog} submit=${deleting ? `${submit} and delete records` : submit} danger=${!!deleting}
    confirmName=${deleting ? topic : undefined} onSubmit=${send}>
    ${children}
    ${deleting && html`<p role="alert">Changing ${deleting} can delete records for good, even those that a group has not read.</p>`}
  <//>`;
}

function ChangeSetting({ setting: { name, value, description, replicas }, ...dialog }) {
  const [typed, setTyped] = useState(lacksUnit(name, value) ? `${value} ${name.split(".").at(-1)}` : value);
  const digits = inDigits(name, typed);
  const isUnclear = lacksUnit(name, typed);
  const meaning = digits === typed ? inWords(name, typed, replicas) || unitOf(name)?.advice : `= ${digits}${inWords(name, digits) && ` (${inWords(name, digits)})`}`;
  const hint = isUnclear ? `Add a unit, as in ${unitOf(name).examples(typed.trim())}.` : meaning;
  return html`<${SettingDialog} title="Change ${name}" submit="Save" changes=${{ set: { [name]: digits } }} disabled=${isUnclear} ...${dialog}>
    <p class="muted"><${Prose} text=${description} /></p>
    <${Field} label="Value" class="mono" value=${typed} onInput=${(event) => setTyped(event.target.value)} hint=${hint} />
  <//>`;
}

function ResetSetting({ setting: { name, value, inherited, replicas }, ...dialog }) {
  const shown = (each) => html`<code>${each || "empty"}</code>${inWords(name, each, replicas) && ` (${inWords(name, each, replicas)})`}`;
  return html`<${SettingDialog} title="Reset ${name}" submit="Reset" changes=${{ reset: [name] }} ...${dialog}>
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
  const policy = result.data?.settings.find((each) => each.name === "cleanup.policy").value;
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
            rows=${settings.filter(matches).map((each) => ({ ...each, replicas, policy })).sort((a, b) => isOwn(b) - isOwn(a))}
            empty=${html`<${Empty} title="No setting matches." />`} />
        <//>`}
    <//>
    ${dialog && html`<${dialog.View} topic=${topic} setting=${dialog.setting} onChange=${change} onClose=${() => setDialog()} />`}
  <//>`;
}
