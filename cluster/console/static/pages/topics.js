// The list of topics.
import { request } from "../ui/api.js";
import { Badge, Card, Check, Empty, Field, Loaded, Page, Search } from "../ui/components.js";
import { DialogButton, FormDialog, toast } from "../ui/dialog.js";
import { byteRate, bytes, compact, number, plural, rate } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { navigate, path, useQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { html, useMemo, useState } from "../ui/preact.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { TopicHealth, topicTone } from "./topic/health.js";
import { describeRetention } from "./topic/retention.js";

const SEVERITIES = { critical: 3, warning: 2, accent: 1 };

/** The node leaves out a figure that is zero, and sends null for one that is unknown. */
function figure(key, label, format, width, more) {
  const cell = (row) => (row[key] ? format(row[key]) : html`<span class="muted">${format(row[key] === null ? null : 0)}</span>`);
  return { key, label, cell, width, numeric: true, optional: true, value: (row) => row[key] ?? 0, ...more };
}

const COLUMNS = [
  {
    key: "name",
    label: "Topic",
    cell: (row) => html`<a href=${path`/topics/${row.name}`} title=${row.name}>${row.name}</a>${" "}
      ${row.internal && html`<${Badge}>Internal<//>`}`,
  },
  {
    key: "health",
    label: "Health",
    width: "160px",
    value: (row) => -(SEVERITIES[topicTone(row)] ?? 0),
    cell: (row) => html`<${TopicHealth} summary=${row} />`,
  },
  figure("partitions", "Partitions", number, "96px"),
  figure("replication_factor", "Replicas", number, "88px"),
  figure("size_bytes", "Size", bytes, "92px", { hint: "The size of the leaders' logs, not counting the other replicas" }),
  figure("records_in_per_s", "Records in", rate, "104px"),
  figure("bytes_in_per_s", "Bytes in", byteRate, "100px"),
  figure("groups", "Groups", number, "80px"),
  figure("lag", "Lag", compact, "80px", { hint: "The largest lag of a group, in records" }),
];

/** defaults: the retention of a topic without settings. */
function CreateTopic({ defaults, onClose }) {
  const [policy, setPolicy] = useState("");
  const [hours, setHours] = useState("");
  const ageMs = Math.round(hours * 3_600_000);
  const [settings, retention] = {
    "": [{}, defaults],
    delete: [{ "cleanup.policy": policy, "retention.ms": String(ageMs) }, hours && { ...defaults, age_ms: ageMs, compacts: false }],
    compact: [{ "cleanup.policy": policy }, { age_ms: null, partition_bytes: null, finished_ms: null, compacts: true }],
  }[policy];
  async function create({ topic, partitions, replication_factor }) {
    const numbers = { partitions: partitions || null, replication_factor: replication_factor || null };
    await request("POST", "/topics", { topic, settings, ...numbers });
    toast(`Topic ${topic} was created.`);
    navigate(path`/topics/${topic}`);
  }
  return html`<${FormDialog} title="Create a topic" submit="Create" onSubmit=${create} onClose=${onClose}>
    <${Field} label="Name" name="topic" required maxlength="249" hint="Letters, digits, dots, underscores and hyphens." />
    <div class="fields">
      <${Field} label="Partitions" name="partitions" type="number" min="1" placeholder="Cluster default" />
      <${Field} label="Replicas" name="replication_factor" type="number" min="1" placeholder="Cluster default" />
      <${Field} label="Old records" as="select" onChange=${(event) => setPolicy(event.target.value)}>
        <option value="">Cluster default</option>
        <option value="delete">Delete by age</option>
        <option value="compact">Keep the latest per key</option>
      <//>
      ${policy === "delete" &&
      html`<${Field} label="Retention in hours" type="number" min="0" step="any" required value=${hours} onInput=${(event) => setHours(event.target.value)} />`}
    </div>
    <p class="retention" role="status">${retention ? describeRetention(retention) : "Say after how many hours records are deleted."}</p>
  <//>`;
}

function TopicTable({ topics, mayCreate }) {
  const [{ q = "", internal, unhealthy }, setQuery] = useQuery();
  const rows = useMemo(() => {
    const text = q.trim().toLowerCase();
    // An internal topic with a problem is never hidden.
    const isWanted = (each) => topicTone(each) || (!unhealthy && (internal || !each.internal));
    return topics.filter((each) => isWanted(each) && each.name.toLowerCase().includes(text));
  }, [topics, q, internal, unhealthy]);
  const maySeeAll = useRights({ topic: "*" })("Metadata");
  const toggle = (name) => (event) => setQuery({ [name]: event.target.checked && "1" });
  const none = topics.length ? "The list has only internal topics." : maySeeAll ? "There are no topics yet." : "There is no topic that you may describe.";
  const empty = q || unhealthy
    ? html`<${Empty} title="No topic matches." />`
    : html`<${Empty} title=${none} command=${mayCreate && "ottla topics create orders --partitions 6"} />`;
  return html`<div class="row toolbar">
      <${Search} label="Filter topics" />
      <${Check} label="Only with problems" checked=${!!unhealthy} onChange=${toggle("unhealthy")} />
      <${Check} label="Internal topics" checked=${!!internal} onChange=${toggle("internal")} />
      <span class="muted count">${number(rows.length)} of ${plural(topics.length, "topic")}</span>
    </div>
    <${Card} flush>
      <${Table} label="Topics" columns=${COLUMNS} rows=${rows} rowKey=${(row) => row.name} rowTone=${topicTone} sort="name" empty=${empty} />
    <//>`;
}

export default function Topics() {
  const list = useLive("/topics");
  const may = useRights();
  const create = list.data && may("CreateTopics") &&
    html`<${DialogButton} class="primary" label="Create topic">${(close) => html`<${CreateTopic} defaults=${list.data.default_retention} onClose=${close} />`}<//>`;
  return html`<${Page} title="Topics" actions=${create}>
    <${Loaded} result=${list}>
      ${({ topics, missing_nodes }) => html`<${MissingNodes} nodes=${missing_nodes}>Some figures are unknown.<//>
        <${TopicTable} topics=${topics} mayCreate=${may("CreateTopics")} />`}
    <//>
  <//>`;
}
