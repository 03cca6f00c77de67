// The latest outages and failovers, and the picture of one of them.
import { Ago, Badge, Card, Empty, Loaded, Notice, Page, Stat, Stats } from "../ui/components.js";
import { dateTime, duration, number, UNKNOWN } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { useQuery, withQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { html } from "../ui/preact.js";
import { useSession } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { backAfter, FailoverPicture, failoverTitle } from "./events/failover_picture.js";

const IDLE_ROWS = 6;
const COLUMNS = [
  { key: "id", label: "Failover", cell: (row) => html`<a href=${withQuery("/failovers", { id: row.id })}>${failoverTitle(row)}</a>` },
  { key: "began_ms", label: "When", cell: (row) => html`<${Ago} ms=${row.began_ms} />` },
  { key: "election", label: "Quorum election", optional: true, cell: (row) => (row.election ? `term ${row.election.term}` : row.trigger === "unknown" ? "unknown" : "none") },
  { key: "back_ms", label: "Node", optional: true, cell: (row) =>
    (row.is_back ? `back after ${backAfter(row)}` : html`<${Badge} tone="warning">Not back<//>`) },
  { key: "moved", label: "Partitions", numeric: true, optional: true, format: number },
  { key: "new_leaders_after_ms", label: "New leaders after", numeric: true, format: duration },
  { key: "record_wait_ms", label: "Wait for the next record", numeric: true, optional: true, format: duration },
];
const OUTAGE_COLUMNS = [
  { key: "began_ms", label: "Majority lost", format: dateTime },
  { key: "ended_ms", label: "Service resumed", cell: (row) => (row.ended_ms ? dateTime(row.ended_ms) : html`<${Badge} tone="critical">Not yet<//>`) },
  { key: "leader", label: "Controller", optional: true, format: (id) => (id === null ? UNKNOWN : `Node ${id}`) },
  { key: "duration", label: "Duration", numeric: true, cell: (row) => (row.ended_ms ? duration(row.ended_ms - row.began_ms) : html`began <${Ago} ms=${row.began_ms} />`) },
];

function Selected({ failover, isPartial }) {
  const { began_ms, new_leaders_after_ms, record_wait_ms, moved, leaderless, errors } = failover;
  const refused = Object.values(errors).reduce((sum, count) => sum + count, 0);
  return html`<${Stats}>
      <${Stat} label="New leaders after" value=${duration(new_leaders_after_ms)} note="${failover.trigger === "unknown" ? "unknown; " : ""}partitions moved: ${number(moved)}" />
      <${Stat} label="Wait for the next record" value=${duration(record_wait_ms)} note="includes the time in which producers sent nothing" />
      <${Stat} label="Refused batches" value=${number(refused)} note="${isPartial ? "by the nodes that respond; " : ""}producers retry them" />
      ${leaderless > 0 && html`<${Stat} label="Left without a leader" value=${number(leaderless)} tone="critical" />`}
    <//>
    <${Card} title=${failoverTitle(failover)} note=${dateTime(began_ms, { millis: true })}>
      <${FailoverPicture} failover=${failover} rows=${failover.partitions.filter((each) => each.is_busy).length + IDLE_ROWS} />
    <//>`;
}

function NoFailovers({ unknown }) {
  const { lab_enabled } = useSession();
  return html`<${Card}>
    <${Empty} title="No failover since these nodes started." unknown=${unknown} command=${lab_enabled ? undefined : "ottla demo"}>
      When a node dies, stops responding or shuts down, this page shows how the others take over.${" "}
      ${lab_enabled ? html`<a href="/lab">Kill a node in the lab</a> to see one.` : "The demo shows one on a cluster of its own."}
    <//>
  <//>`;
}

export default function Failovers() {
  const [{ id }] = useQuery();
  const result = useLive(withQuery("/failovers", { id }));
  return html`<${Page} title="Failovers" subtitle="The nodes measure each step, and keep the latest failovers in memory.">
    <${Loaded} result=${result}>
      ${({ failovers, selected, outages, missing_nodes }) => html`
        <${MissingNodes} nodes=${missing_nodes}>Failovers and outages may be missing, or may have ended.<//>
        ${outages.length > 0 &&
        html`<${Card} title="Outages" note="Without a majority of the voters there is no controller, and no node serves clients." flush>
          <${Table} fixed label="Outages" columns=${OUTAGE_COLUMNS} rows=${outages} rowKey=${(row) => row.began_ms} rowTone=${(row) => !row.ended_ms && "critical"} />
        <//>`}
        ${id && !selected && html`<${Notice} tone="warning" title="This failover is no longer in the nodes' history." />`}
        ${selected && html`<${Selected} failover=${selected} isPartial=${missing_nodes.length > 0} />`}
        ${failovers.length
          ? html`<${Card} title="Latest failovers" flush>
              <${Table} label="Latest failovers" columns=${COLUMNS} rows=${failovers} rowKey=${(row) => row.id}
                rowTone=${(row) => row.id === selected?.id && "accent"} />
            <//>`
          : !outages.length && html`<${NoFailovers} unknown=${missing_nodes.length > 0} />`}`}
    <//>
  <//>`;
}
