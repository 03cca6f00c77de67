// The partitions of a topic, with their leaders and replicas.
import { Badge, Card, Empty, Search } from "../../ui/components.js";
import { ActionButton, DialogButton, toast } from "../../ui/dialog.js";
import { changePartitions } from "../../ui/changes.js";
import { bytes, number, plural } from "../../ui/format.js";
import { path, useQuery, withQuery } from "../../ui/location.js";
import { Condition, serves } from "../../ui/node_condition.js";
import { html, useMemo, useState } from "../../ui/preact.js";
import { Table } from "../../ui/table.js";
import { AddPartitions } from "./actions.js";
import { Reassign } from "./reassignment.js";
import { ReplicaMap } from "./replica_map.js";

const isBehind = (partition, replica) => !replica.in_sync && !partition.adding.includes(replica.node_id);
const toneOf = (row) => (row.leader < 0 ? "critical" : row.replicas.some((each) => isBehind(row, each)) ? "warning" : "");
const awaitsElection = ({ leader, replicas: [preferred] }) => leader !== preferred.node_id && preferred.in_sync;

function Leader({ leader, replicas: [preferred], conditions }) {
  if (leader < 0) return html`<${Badge} tone="critical">No leader<//>`;
  if (!serves(conditions[leader])) return html`<span class="muted">Node ${leader}</span> <${Condition} condition=${conditions[leader]} />`;
  return html`<b>Node ${leader}</b>${leader !== preferred.node_id && html`<span class="muted optional"> prefers ${preferred.node_id}</span>`}`;
}

function Replica({ partition, replica, condition }) {
  const { node_id, lag } = replica;
  const title = lag ? `${plural(lag, "record")} behind the leader` : undefined;
  if (partition.adding.includes(node_id)) return html`<${Badge} tone="accent" title=${title}>${node_id} is joining<//>`;
  if (partition.removing.includes(node_id)) return html`<${Badge}>${node_id} is leaving<//>`;
  if (replica.in_sync && !serves(condition)) return html`<${Badge} tone="warning">${node_id} is ${condition ?? "gone"}<//>`;
  return replica.in_sync ? html`<${Badge}>${node_id}<//>` : html`<${Badge} tone="warning" title=${title}>${node_id} is out of sync<//>`;
}

function columnsOf(topic, conditions, onMove) {
  const offsets = { numeric: true, optional: true, format: number, width: "130px" };
  const records = (row) => withQuery(path`/topics/${topic}/messages`, { partitions: row.partition });
  return [
    { key: "partition", label: "Partition", width: "92px", cell: (row) => html`<a href=${records(row)}>${row.partition}</a>` },
    { key: "leader", label: "Leader", width: "160px", cell: (row) => html`<${Leader} ...${row} conditions=${conditions} />` },
    {
      key: "replicas",
      label: "Replicas",
      hint: "The preferred leader is first",
      value: (row) => row.isr.length - row.replicas.length,
      cell: (row) => html`<span class="replicas">${row.replicas.map((each) => html`<${Replica} partition=${row} replica=${each} condition=${conditions[each.node_id]} />`)}</span>`,
    },
    { key: "leader_epoch", label: "Epoch", ...offsets, width: "80px" },
    { key: "log_start_offset", label: "First offset", ...offsets },
    { key: "high_watermark", label: "High watermark", ...offsets },
    { key: "size_bytes", label: "Size", ...offsets, format: bytes, width: "96px" },
    onMove && {
      key: "move",
      width: "88px",
      numeric: true,
      optional: true,
      cell: (row) => html`<button type="button" class="small" aria-label="Move partition ${row.partition}" onClick=${() => onMove(row)}>Move</button>`,
    },
  ].filter(Boolean);
}

/** detail: the response of GET /topics/NAME. may: the result of `useRights`. */
export function Partitions({ topic, detail, may }) {
  const [{ partition = "" }, setQuery] = useQuery();
  const [moved, setMoved] = useState();
  const { partitions, brokers, conditions } = detail;
  const rows = useMemo(() => partitions.filter((each) => !partition.trim() || each.partition === Number(partition)), [partitions, partition]);
  const mayMove = may("AlterPartitionReassignments");
  async function elect() {
    toast(`${plural(await changePartitions("POST", path`/topics/${topic}/elect-leaders`), "preferred leader")} elected.`);
  }
  const actions = html`<div><${Search} label="Partition number" name="partition" /></div>
    ${may("ElectLeaders") && partitions.some(awaitsElection) && html`<${ActionButton} action=${elect}>Elect preferred leaders<//>`}
    ${mayMove &&
    html`<${DialogButton} label="Reassign">${(close) => html`<${Reassign} topic=${topic} detail=${detail} onClose=${close} />`}<//>`}
    ${may("CreatePartitions") &&
    html`<${DialogButton} label="Add partitions">
      ${(close) => html`<${AddPartitions} topic=${topic} count=${partitions.length} records=${detail.summary.records}
        isCompacted=${detail.is_compacted} onClose=${close} />`}
    <//>`}`;
  return html`<${Card} title="Partitions and their leaders" actions=${actions} flush>
    <${ReplicaMap} partitions=${partitions} brokers=${brokers} conditions=${conditions} onChoose=${(chosen) => setQuery({ partition: chosen })} />
    <${Table} label="Partitions" columns=${columnsOf(topic, conditions, mayMove && setMoved)} rows=${rows} rowKey=${(row) => row.partition}
      rowTone=${toneOf} sort="partition" empty=${html`<${Empty} title="Partitions are numbered from 0 to ${partitions.length - 1}." />`} />
    ${moved && html`<${Reassign} topic=${topic} detail=${detail} partition=${moved} onClose=${() => setMoved()} />`}
  <//>`;
}
