// The nodes, the replication between them, and the history of the ISRs.
import { Ago, Badge, Card, Empty, Loaded, Meter, Notice, Page, Prose } from "../ui/components.js";
import { bytes, compact, duration, number, percent, plural, sentence, UNKNOWN } from "../ui/format.js";
import { now, useLive } from "../ui/live.js";
import { path, withQuery } from "../ui/location.js";
import { Condition } from "../ui/node_condition.js";
import { html, loadStyles } from "../ui/preact.js";
import { Table } from "../ui/table.js";

await loadStyles(import.meta.url);

const ISR_EVENTS = withQuery("/events", { kind: ["isr_shrink", "isr_expand"], limit: 30 });
const NEARLY_FULL = 0.9;
const TOPICS_NAMED = 2;

const ofStatus = (show) => (row) => (row.status ? show(row.status, row) : UNKNOWN);
const diskUsed = (status) => (status?.disk_total_bytes ? 1 - status.disk_free_bytes / status.disk_total_bytes : null);

function Share({ value, label, title }) {
  if (value === null) return UNKNOWN;
  return html`<span class="share" title=${title}>
    <${Meter} value=${value} label=${label} tone=${value > NEARLY_FULL ? "warning" : "accent"} /><span>${percent(value)}</span>
  </span>`;
}

function Lease({ status }) {
  if (!status.lease_left_ms) return html`<span class="toned critical">expired</span>`;
  return html`<span title="It expires in ${duration(status.lease_left_ms)} unless the controller renews it">held</span>`;
}

const NODE_COLUMNS = [
  { key: "node_id", label: "Node", cell: (row) => html`<div class="row"><b>Node ${row.node_id}</b>${row.is_controller && html`<${Badge} tone="accent">controller<//>`}</div>` },
  { key: "condition", label: "State", cell: (row) => html`<${Condition} condition=${row.condition} />` },
  { key: "lease", label: "Lease", sortable: false, cell: ofStatus((status) => html`<${Lease} status=${status} />`) },
  { key: "leads", label: "Leads", numeric: true, hint: "Partitions that it leads, and those for which it is the preferred leader",
    cell: (row) => html`${number(row.leads)}${row.leads !== null && row.leads !== row.preferred && html` <span class="muted">(${number(row.preferred)} preferred)</span>`}` },
  { key: "replicas", label: "Replicas", numeric: true,
    cell: (row) => html`${number(row.replicas)}${row.out_of_sync > 0 && html` <span class="toned warning">(${number(row.out_of_sync)} out of sync)</span>`}` },
  { key: "logs", label: "Logs", numeric: true, value: (row) => row.status?.logs_bytes, cell: ofStatus((status) => bytes(status.logs_bytes)) },
  { key: "disk", label: "Disk", value: (row) => diskUsed(row.status), cell: ofStatus((status, row) => html`<${Share} value=${diskUsed(status)}
    label="Disk of node ${row.node_id}" title="${bytes(status.disk_free_bytes)} of ${bytes(status.disk_total_bytes)} are free" />`) },
  { key: "cpu", label: "CPU", hint: "Percentage of one core", value: (row) => row.status?.cpu,
    cell: ofStatus((status, row) => html`<${Share} value=${status.cpu} label="CPU of node ${row.node_id}" />`) },
  { key: "memory", label: "Memory", numeric: true, value: (row) => row.status?.memory_bytes, cell: ofStatus((status) => bytes(status.memory_bytes)) },
];

const PROCESS_COLUMNS = [
  { key: "node_id", label: "Node", cell: (row) => html`<b>Node ${row.node_id}</b>` },
  { key: "version", label: "Version", cell: ofStatus((status) => status.version) },
  { key: "up", label: "Uptime", cell: ofStatus((status) => duration(Math.max(now() - status.started_ms, 0))) },
  { key: "rack", label: "Rack", format: (rack) => rack || UNKNOWN },
  { key: "clock", label: "Clock", cell: ({ clock_off_ms: off, status }) =>
    off ? html`<span class="toned warning">${duration(Math.abs(off))} ${off > 0 ? "ahead" : "behind"}</span>` : status ? "agrees" : UNKNOWN },
  { key: "certificate", label: "Certificate expires", cell: ofStatus((status) => html`<${Ago} ms=${status.certificate_expiry_ms} />`) },
  { key: "listeners", label: "Listeners", wrap: true, cell: (row) => html`<div class="listeners">
    ${Object.entries(row.listeners).map(([name, address]) => html`<span><span class="muted">${name}</span> ${address}</span>`)}</div>` },
];

function LagCell({ pair, isSlow, follower }) {
  // A leader learns nothing more from a follower that is gone, and without a controller it keeps it in the ISR.
  if (!pair || (!pair.out_of_sync && follower.condition === "unreachable")) return html`<td class="muted">${UNKNOWN}</td>`;
  const [main, rest] = pair.out_of_sync
    ? [`${number(pair.out_of_sync)} out of sync`, `${compact(pair.lag)} ${pair.lag === 1 ? "record" : "records"} behind`]
    : [pair.lag ? `${compact(pair.lag)} behind` : "caught up", pair.lag ? duration(pair.lag_ms) : plural(pair.partitions, "partition")];
  return html`<td class="pair ${isSlow ? "warning" : "neutral"}"><b>${main}</b><span>${rest}</span></td>`;
}

function LagMatrix({ data: { brokers, followers, slow_followers: slow, missing_nodes } }) {
  if (!followers.length) return html`<${Empty} title="No replication" unknown=${missing_nodes.length > 0} command="ottla topics create orders">No partition has a follower.<//>`;
  const find = (pairs, leader, follower) => pairs.find((each) => each.leader === leader.node_id && each.follower === follower.node_id);
  return html`<div class="table lag-matrix" tabindex="0" role="group" aria-label="Follower lag">
    <table aria-label="Follower lag">
      <thead><tr><td />${brokers.map((each) => html`<th scope="col">Follower ${each.node_id}</th>`)}</tr></thead>
      <tbody>
        ${brokers.map((leader) => html`<tr>
          <th scope="row">Leader ${leader.node_id}</th>
          ${brokers.map((follower) => html`<${LagCell} follower=${follower} pair=${find(followers, leader, follower)} isSlow=${find(slow, leader, follower)} />`)}
        </tr>`)}
      </tbody>
    </table>
  </div>`;
}

function Warnings({ data: { brokers, slow_followers: slow } }) {
  return brokers.map(({ node_id: id, status, condition, start_advice }) => {
    const pairs = slow.filter((each) => each.follower === id);
    if (condition === "unreachable") {
      return html`<${Notice} tone="critical" title="Node ${id} is not responding."><${Prose} text=${start_advice} /><//>`;
    }
    if (status?.not_serving) return html`<${Notice} tone="warning" title="Node ${id} is not serving clients.">${sentence(status.not_serving)}<//>`;
    if (!pairs.length) return null;
    const lag = pairs.reduce((sum, each) => sum + each.lag, 0);
    return html`<${Notice} tone="warning" title="Node ${id} is replicating slowly.">
      It is ${plural(lag, "record")} behind node ${pairs.map((each) => each.leader).join(" and ")}. Check its disk, CPU and network.
    <//>`;
  });
}

function TopicsOf({ event }) {
  const topics = [...new Set(event.partitions.map((each) => each.topic))].sort((a, b) => a.startsWith("__") - b.startsWith("__"));
  const links = topics.slice(0, TOPICS_NAMED).map((name, index) => html`${index > 0 && ", "}<a href=${path`/topics/${name}`}>${name}</a>`);
  return html`${links}${(topics.length > TOPICS_NAMED || event.count > event.partitions.length) && " …"}`;
}

const ISR_COLUMNS = [
  { key: "time_ms", label: "When", cell: (row) => html`<${Ago} ms=${row.time_ms} />` },
  { key: "kind", label: "Change", cell: (row) => html`Node ${row.broker}${" "}
    <${Badge} tone=${row.kind === "isr_shrink" ? "warning" : "ok"}>${row.kind === "isr_shrink" ? "left" : "joined"}<//>` },
  { key: "count", label: "Partitions", numeric: true, format: number },
  { key: "topics", label: "Topics", optional: true, cell: (row) => html`<${TopicsOf} event=${row} />` },
];

export default function Brokers() {
  const brokers = useLive("/brokers");
  const isr = useLive(ISR_EVENTS);
  const noChanges = html`<${Empty} title="No changes">No reachable node has seen a replica leave or join an ISR since it started.<//>`;
  const byNode = (row) => row.node_id;
  return html`<${Page} title="Nodes">
    <${Loaded} result=${brokers}>
      ${(data) => html`<${Warnings} data=${data} />
        <${Card} flush><${Table} label="Nodes" columns=${NODE_COLUMNS} rows=${data.brokers} rowKey=${byNode} sort="node_id" /><//>
        <div class="columns">
          <${Card} title="Follower lag" note="How many records each follower is behind, summed over all partitions of a leader." flush><${LagMatrix} data=${data} /><//>
          <${Card} title="ISR history" note="Replicas that have left or joined the in-sync replicas." flush>
            <div class="isr-history"><${Loaded} result=${isr}>
              ${({ events }) => html`<${Table} label="ISR history" columns=${ISR_COLUMNS} rows=${events} empty=${noChanges}
                rowKey=${(row) => `${row.offset} ${row.broker} ${row.kind}`} />`}
            <//></div>
          <//>
        </div>
        <${Card} title="Processes" flush><${Table} label="Processes" columns=${PROCESS_COLUMNS} rows=${data.brokers} rowKey=${byNode} /><//>`}
    <//>
  <//>`;
}
