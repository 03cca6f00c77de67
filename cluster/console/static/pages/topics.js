// The list of topics.
import { request } from "../ui/api.js";
import { Badge, Card, Check, Empty, Field, Loaded, Page, Search } from "../ui/components.js";
import { DialogButton, FormDialog, toast } from "../ui/dialog.js";
import { byteRate, bytes, compact, number, plural, rate } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { navigate, path, useQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { html, useMemo } from "../ui/preact.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { TopicHealth, topicTone } from "./topic/health.js";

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

function CreateTopic({ onClose }) {
  async function create({ topic, partitions, replication_factor, policy, retention_h }) {
    const settings = {};
    if (policy) settings["cleanup.policy"] = policy;
    if (retention_h) settings["retention.ms"] = String(Math.round(retention_h * 3_600_000));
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
      <${Field} label="Old records" name="policy" as="select">
        <option value="">Cluster default</option>
        <option value="delete">Delete by age</option>
        <option value="compact">Keep the latest per key</option>
      <//>
      <${Field} label="Retention in hours" name="retention_h" type="number" min="0" step="any" placeholder="Cluster default" />
    </div>
  <//>`;
}

function TopicTable({ topics }) {
  const [{ q = "", internal, unhealthy }, setQuery] = useQuery();
  const rows = useMemo(() => {
    const text = q.trim().toLowerCase();
    // An internal topic with a problem is never hidden.
    const isWanted = (each) => topicTone(each) || (!unhealthy && (internal || !each.internal));
    return topics.filter((each) => isWanted(each) && each.name.toLowerCase().includes(text));
  }, [topics, q, internal, unhealthy]);
  const toggle = (name) => (event) => setQuery({ [name]: event.target.checked && "1" });
  const empty = q || unhealthy
    ? html`<${Empty} title="No topic matches." />`
    : html`<${Empty} title="There are no topics yet." command="ottla topics create orders --partitions 6" />`;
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
  const create = may("CreateTopics") &&
    html`<${DialogButton} class="primary" label="Create topic">${(close) => html`<${CreateTopic} onClose=${close} />`}<//>`;
  return html`<${Page} title="Topics" actions=${create}>
    <${Loaded} result=${list}>
      ${({ topics, missing_nodes }) => html`<${MissingNodes} nodes=${missing_nodes}>Some figures are unknown.<//>
        <${TopicTable} topics=${topics} />`}
    <//>
  <//>`;
}
