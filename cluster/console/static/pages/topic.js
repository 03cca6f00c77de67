// One topic: its figures, the groups that read it, and its partitions.
import { useRequest } from "../ui/api.js";
import { Chart } from "../ui/chart.js";
import { Card, Choice, Empty, Loaded, Stat, Stats, TopicPage } from "../ui/components.js";
import { DialogButton } from "../ui/dialog.js";
import { byteRate, bytes, commandLine, duration, number, plural, rate } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { path, useQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { html, loadStyles } from "../ui/preact.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { DeleteTopic, Truncate } from "./topic/actions.js";
import { TopicHealth, topicTone } from "./topic/health.js";
import { Partitions } from "./topic/partitions.js";
import { ReassignmentProgress } from "./topic/reassignment.js";
import { describeRetention } from "./topic/retention.js";

await loadStyles(import.meta.url);

const HISTORY_EVERY_MS = 5000;
const CHARTS = {
  records: { format: rate, columns: { In: "records_in_per_s", Out: "records_out_per_s" } },
  bytes: { format: byteRate, columns: { In: "bytes_in_per_s", Out: "bytes_out_per_s" } },
  size: { format: bytes, columns: { Size: "size_bytes" } },
};
const GROUP_COLUMNS = [
  { key: "group", label: "Group", cell: (row) => html`<a href=${path`/groups/${row.group}`}>${row.group}</a>` },
  { key: "members", label: "Members", numeric: true, format: number, width: "90px", optional: true },
  { key: "lag", label: "Lag", numeric: true, format: number, width: "100px" },
  { key: "lag_s", label: "Behind by", numeric: true, width: "110px", cell: (row) => duration(row.lag && row.lag_s ? row.lag_s * 1000 : null) },
];

function Figures({ summary, min_insync_replicas: wanted, min_insync_replicas_in_force: inForce }) {
  const figure = (name) => (name in summary ? summary[name] : 0);
  return html`<${Stats}>
    <${Stat} label="Size" value=${bytes(figure("size_bytes"))} note=${plural(figure("records"), "record")} />
    <${Stat} label="Records in" value=${rate(figure("records_in_per_s"))} note=${byteRate(figure("bytes_in_per_s"))} />
    <${Stat} label="Records out" value=${rate(figure("records_out_per_s"))} note=${byteRate(figure("bytes_out_per_s"))} />
    <${Stat} label="Partitions" value=${number(summary.partitions)} note=${html`<${TopicHealth} summary=${summary} />`} />
    <${Stat} label="Replicas" value=${number(summary.replication_factor)} note="min.insync.replicas ${inForce}${inForce < wanted ? ` (set to ${wanted})` : ""}" />
  <//>`;
}

function History({ topic }) {
  const [query, setQuery] = useQuery();
  const history = useRequest(path`/topics/${topic}/history`, { everyMs: HISTORY_EVERY_MS });
  const chosen = Object.hasOwn(CHARTS, query.chart) ? query.chart : "records";
  const { format, columns } = CHARTS[chosen];
  const choice = html`<${Choice} label="Chart" options=${[["records", "Records"], ["bytes", "Bytes"], ["size", "Size"]]}
    value=${chosen} onChange=${(chart) => setQuery({ chart })} />`;
  return html`<${Card} title="Last hour" actions=${choice}>
    <${Loaded} result=${history}>
      ${(data) => html`<${Chart} key=${chosen} label="The ${chosen} of ${topic} over time" times=${data.times_ms} format=${format} height=${120}
        series=${Object.entries(columns).map(([label, name]) => ({ label, values: data[name] }))} />`}
    <//>
  <//>`;
}

function Readers({ topic, groups, unknown }) {
  const maySeeAll = useRights({ group: "*" })("DescribeGroups");
  const empty = html`<${Empty} title="No group ${maySeeAll ? "" : "that you may describe "}has offsets in this topic." unknown=${unknown} command=${commandLine("ottla consume {} --group my-group", topic)} />`;
  return html`<${Card} title="Groups that read it" flush>
    <div class="readers">
      <${Table} label="Groups" columns=${GROUP_COLUMNS} rows=${groups} rowKey=${(row) => row.group} sort="-lag" sortParameter="groups" empty=${empty} />
    </div>
  <//>`;
}

export default function Topic({ topic }) {
  const result = useLive(path`/topics/${topic}`);
  const may = useRights({ topic });
  const detail = result.data;
  const actions = detail && html`
    ${may("DeleteRecords") &&
    html`<${DialogButton} label="Truncate">${(close) => html`<${Truncate} topic=${topic} count=${detail.partitions.length} onClose=${close} />`}<//>`}
    ${may("DeleteTopics") &&
    html`<${DialogButton} label="Delete" class="danger">${(close) => html`<${DeleteTopic} topic=${topic} detail=${detail} onClose=${close} />`}<//>`}`;
  const badges = detail && topicTone(detail.summary) && html`<${TopicHealth} summary=${detail.summary} />`;
  return html`<${TopicPage} topic=${topic} badges=${badges} actions=${actions}>
    <${Loaded} result=${result}>
      ${() => html`<${MissingNodes} nodes=${detail.missing_nodes}>
          Some sizes, offsets, rates and groups are unknown.${detail.summary.is_outdated && " No controller is known, so the leaders and replicas below may be out of date."}
        <//>
        <${Figures} ...${detail} />
        <p class="muted retention">${describeRetention(detail.retention)}</p>
        <${ReassignmentProgress} topic=${topic} partitions=${detail.partitions} may=${may} />
        <div class="columns"><${History} topic=${topic} /><${Readers} topic=${topic} groups=${detail.groups} unknown=${detail.summary.groups === null} /></div>
        <${Partitions} topic=${topic} detail=${detail} may=${may} />`}
    <//>
  <//>`;
}
