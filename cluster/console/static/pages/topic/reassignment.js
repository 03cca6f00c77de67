// Plans, starts and follows the moves of a topic's replicas.
import { ApiError, request } from "../../ui/api.js";
import { changePartitions } from "../../ui/changes.js";
import { Card, Field, Meter, Notice } from "../../ui/components.js";
import { ActionButton, FormDialog, toast } from "../../ui/dialog.js";
import { bytes, percent, plural } from "../../ui/format.js";
import { path, withQuery } from "../../ui/location.js";
import { html, useState } from "../../ui/preact.js";
import { Table } from "../../ui/table.js";

const idsOf = (partition) => partition.replicas.map((each) => each.node_id);
const listed = (ids) => ids.join(", ");
const sum = (numbers) => numbers.reduce((a, b) => a + b, 0);

function Plan({ moves, partitions }) {
  if (!moves.length) return html`<${Notice} tone="neutral">No partition needs to move.<//>`;
  const rows = moves.map(({ partition, replicas }) => {
    const before = idsOf(partitions[partition]);
    const copies = replicas.filter((each) => !before.includes(each)).length;
    return { partition, before, replicas, copied: copies && copies * (partitions[partition].size_bytes ?? NaN) };
  });
  const columns = [
    { key: "partition", label: "Partition" },
    { key: "before", label: "Nodes now", format: listed },
    { key: "replicas", label: "Afterwards", cell: (row) => html`<b>${listed(row.replicas)}</b>` },
    { key: "copied", label: "To copy", numeric: true, format: bytes },
  ];
  const total = sum(rows.map((each) => each.copied));
  return html`<p>This plan changes ${plural(rows.length, "partition")} and copies ${Number.isNaN(total) ? "an unknown amount" : bytes(total)}.</p>
    <${Table} label="Plan" columns=${columns} rows=${rows} rowKey=${(row) => row.partition} />`;
}

/** Returns the ids in a text. Throws for a list that the controller would refuse. */
function parseNodes(text, brokers) {
  const ids = text.match(/\d+/g).map(Number);
  const unknown = ids.find((id) => !brokers.includes(id));
  const repeated = ids.find((id, index) => ids.indexOf(id) < index);
  if (unknown !== undefined) throw new ApiError(`there is no node ${unknown}: choose from ${listed(brokers)}`, 400);
  if (repeated !== undefined) throw new ApiError(`node ${repeated} is listed twice: a node has only one replica of a partition`, 400);
  return ids;
}

function Goal({ detail: { brokers, summary } }) {
  const [goal, setGoal] = useState("replication_factor");
  return html`<div class="fields">
    <${Field} label="Goal" as="select" onChange=${(event) => setGoal(event.target.value)}>
      <option value="replication_factor">Change the replication factor</option>
      <option value="move_off">Move all replicas off a node</option>
    <//>
    ${goal === "move_off"
      ? html`<${Field} key=${goal} label="Node" name=${goal} as="select">${brokers.map((each) => html`<option>${each}</option>`)}<//>`
      : html`<${Field} key=${goal} label="Replicas" name=${goal} type="number" min="1" max=${brokers.length} required
          defaultValue=${summary.replication_factor} />`}
  </div>`;
}

/** A dialog that shows a plan first. partition: the one to move; without it, the plan is for the whole topic. */
export function Reassign({ topic, detail, partition, onClose }) {
  const [moves, setMoves] = useState();
  async function planMoves({ replicas, ...goal }) {
    if (partition) return [{ partition: partition.partition, replicas: parseNodes(replicas, detail.brokers) }];
    return (await request("GET", withQuery(path`/topics/${topic}/reassignment-plan`, goal))).moves;
  }
  async function submit(values) {
    if (!moves) {
      setMoves(await planMoves(values));
      return false;
    }
    const count = await changePartitions("POST", path`/topics/${topic}/reassignments`, { moves });
    toast(`The move of ${plural(count, "partition")} has started.`);
  }
  const minimum = detail.min_insync_replicas;
  return html`<${FormDialog} title=${partition ? `Move partition ${partition.partition}` : `Reassign ${topic}`}
    submit=${moves ? "Start moving" : "Show the plan"} disabled=${moves?.length === 0} onSubmit=${submit} onClose=${onClose}>
    <p class="muted">New replicas copy the log and join the ISR before the old ones are removed.</p>
    <div onInput=${() => setMoves()}>
      ${partition
        ? html`<${Field} label="Nodes" name="replicas" required pattern="[ ,]*[0-9][0-9 ,]*" defaultValue=${listed(idsOf(partition))}
            hint="The first is the preferred leader. The cluster has the nodes ${listed(detail.brokers)}." />`
        : html`<${Goal} detail=${detail} />`}
    </div>
    ${moves && html`<${Plan} moves=${moves} partitions=${detail.partitions} />`}
    ${moves?.some((each) => each.replicas.length < minimum) &&
    html`<${Notice} tone="warning">This plan leaves fewer replicas than <code>min.insync.replicas</code>, which is ${minimum}.
      Writes then need only the replicas that remain.<//>`}
  <//>`;
}

/** Returns the share of a partition's log that its new replicas have. */
function copiedShare({ replicas, adding, size_bytes }) {
  const share = (each) => (each.in_sync ? 1 : Math.min((each.size_bytes ?? 0) / (size_bytes || Infinity), 0.99));
  return adding.length ? sum(replicas.filter((each) => adding.includes(each.node_id)).map(share)) / adding.length : 1;
}

const PROGRESS_COLUMNS = [
  { key: "partition", label: "Partition", width: "92px" },
  { key: "adding", label: "Joining", width: "160px", format: (ids) => listed(ids) || "–" },
  { key: "removing", label: "Leaving", width: "160px", format: (ids) => listed(ids) || "–", optional: true },
  { key: "share", label: "Progress", cell: (row) => html`<${Meter} progress label="Partition ${row.partition}" value=${copiedShare(row)} />` },
  { key: "copied", label: "Copied", width: "88px", numeric: true, cell: (row) => percent(copiedShare(row)) },
];
const PROGRESS_ROWS_MAX = 8;

/** Shows the ongoing moves, if there are any. */
export function ReassignmentProgress({ topic, partitions, may }) {
  const moving = partitions.filter((each) => each.adding.length || each.removing.length);
  if (!moving.length) return null;
  async function cancel() {
    const count = await changePartitions("DELETE", path`/topics/${topic}/reassignments`);
    toast(`The move of ${plural(count, "partition")} was cancelled.`);
  }
  const note = `${plural(moving.length, "partition")} left${moving.length > PROGRESS_ROWS_MAX ? `; these are the first ${PROGRESS_ROWS_MAX}` : ""}.`;
  const actions = may("AlterPartitionReassignments") && html`<${ActionButton} action=${cancel}>Cancel the moves<//>`;
  return html`<${Card} title="Reassignment in progress" note=${note} actions=${actions} flush>
    <${Table} label="Moves" columns=${PROGRESS_COLUMNS} rows=${moving.slice(0, PROGRESS_ROWS_MAX)} rowKey=${(row) => row.partition} />
  <//>`;
}
