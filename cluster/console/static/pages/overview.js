// The first page: the cluster's health, its problems, and its last hour.
import { Chart } from "../ui/chart.js";
import { Badge, Card, Choice, CopyButton, Empty, Failure, Loaded, Page, Prose, Stat, Stats, ToneIcon } from "../ui/components.js";
import { atLeast, byteRate, compact, duration, number, percent, plural, rate, UNKNOWN } from "../ui/format.js";
import { useCurrentHealth, useLive } from "../ui/live.js";
import { path, useQuery, withQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { Condition } from "../ui/node_condition.js";
import { html, loadStyles } from "../ui/preact.js";
import { Table } from "../ui/table.js";

await loadStyles(import.meta.url);

const RANGES = [["60", "1 min"], ["300", "5 min"], ["900", "15 min"], ["", "Up to 1 h"]];
const PAGE_NAMES = { quorum: "Quorum", brokers: "Nodes", topics: "Topics", groups: "Group", retries: "Retries", "dead-letters": "Dead letters" };

function Problem({ problem: { level, text, advice, page } }) {
  const command = /`(ottla [^`]+)`/.exec(advice)?.[1];
  const section = page.split(/[/?]/)[1];
  return html`<li>
    <${ToneIcon} tone=${level === "notice" ? "neutral" : level} />
    <div><strong>${text}</strong><p class="muted"><${Prose} text=${advice} /></p></div>
    <div class="row">
      ${command && html`<${CopyButton} text=${command} label="Copy command" />`}
      <a class="button small" href=${page}>${page.startsWith("/topics/") ? "Topic" : PAGE_NAMES[section]} →</a>
    </div>
  </li>`;
}

function backupText({ has_backup: hasBackup, restore_point_age_ms: ageMs }) {
  if (!hasBackup) return "no backup";
  return ageMs === null ? "no restore point yet" : `last restore point ${duration(ageMs)} ago`;
}

function Health({ overview, error }) {
  const { problems, problems_left_out: leftOut } = overview;
  const health = useCurrentHealth(overview.health, error);
  const isCurrent = health === overview.health;
  const leader = overview.controller === null ? "The quorum has no known leader" : `Node ${overview.controller} leads the quorum in term ${overview.term}`;
  return html`<section class="card overview-health ${health.level}" aria-label="Health">
    <div class="verdict">
      <${ToneIcon} tone=${health.level} />
      <div>
        <h2>${health.sentence}</h2>
        <p class="muted">
          ${isCurrent ? html`<a href="/quorum">${leader}</a>` : "This page gets no updates"}
          ${" · "}<a href="/topics">${plural(overview.topics, "topic")}</a> with ${plural(overview.partitions, "partition")}
          ${" · "}<a href="/groups">${overview.has_all_groups ? plural(overview.groups, "group") : "an unknown number of groups"}</a>
          ${" · "}${backupText(overview)}
        </p>
      </div>
    </div>
    ${isCurrent && problems.length > 0 &&
    html`<ul class="problems" aria-label="Problems">
      ${problems.map((problem) => html`<${Problem} key=${problem.page + problem.text} problem=${problem} />`)}
      ${leftOut > 0 && html`<li class="muted">and ${plural(leftOut, "more problem")}</li>`}
    </ul>`}
  </section>`;
}

function Figures({ overview: now }) {
  const behind = now.slowest_groups.filter((each) => each.lag > 0);
  const hasNoGroups = !now.groups && now.has_all_groups;
  const oldest = Math.max(...behind.map((each) => each.lag_s ?? -1));
  const sum = (text) => atLeast(text, now.missing_nodes.length > 0);
  return html`<${Stats}>
    <${Stat} label="Records in" value=${sum(rate(now.records_in_per_s))} note=${sum(byteRate(now.bytes_in_per_s))} />
    <${Stat} label="Records out" value=${sum(rate(now.records_out_per_s))} note=${sum(byteRate(now.bytes_out_per_s))} />
    <${Stat} label="Ack latency, p99" value=${duration(now.ack_p99_ms)}
      note=${now.ack_p50_ms === null ? (now.missing_nodes.length ? "unknown" : "no writes") : `median ${duration(now.ack_p50_ms)}`} />
    <${Stat} label="Consumer lag" value=${hasNoGroups ? UNKNOWN : atLeast(compact(now.lag), !now.has_all_lags)} href="/groups"
      note=${hasNoGroups ? "no groups" : now.lag === null ? "unknown" : oldest >= 0 ? `up to ${duration(oldest * 1000)} behind` : "records"} />
    <${Stat} label="Connections" value=${sum(number(now.connections))} href="/clients" note="Kafka and gRPC" />
    <${Stat} label="Disk used" value=${percent(now.disk_used)} href="/brokers" note="on the fullest node" />
  <//>`;
}

/** The legends show the same figures as the tiles. The samples of the lag are further apart, so its line ends with the present. */
function Charts({ history, overview }) {
  const { times_ms: times, groups } = history;
  const range = [times[0], times.at(-1)];
  const chart = (title, format, fields, more = {}) => html`<${Card} title=${title}>
    <${Chart} label=${title} times=${times} range=${range} format=${format} height=${124}
      series=${Object.entries(fields).map(([label, name]) => ({ label, values: history[name], present: overview[name] }))} ...${more} />
  <//>`;
  const earlier = groups.times_ms.filter((each) => each < range[1]);
  const lag = { label: "Records, all groups", values: [...groups.lag.slice(0, earlier.length), overview.groups ? overview.lag : null] };
  return html`<div class="overview-grid">
      ${chart("Records", rate, { In: "records_in_per_s", Out: "records_out_per_s" })}
      ${chart("Ack latency", duration, { p50: "ack_p50_ms", p99: "ack_p99_ms" })}
      ${chart("Consumer lag", compact, {}, { times: [...earlier, range[1]], series: [lag], floor: 10 })}
      ${chart("Bytes", byteRate, { In: "bytes_in_per_s", Out: "bytes_out_per_s" }, { floor: 100 })}
      ${chart("Connections", compact, { "All nodes": "connections" }, { floor: 5 })}
      ${chart("Disk used", percent, { "Fullest node": "disk_used" }, { floor: 0.92 })}
    </div>
    <${MissingNodes} nodes=${history.missing_nodes}>The charts include only the nodes that respond.<//>`;
}

function Lists({ overview }) {
  const nodes = [
    { key: "node_id", label: "Node", cell: (row) => html`<a href="/brokers">Node ${row.node_id}</a>` },
    { key: "condition", label: "State", cell: (row) => html`<${Condition} condition=${row.condition} />` },
    { key: "leads", label: "Leads", numeric: true, format: number, hint: "Partitions that this node leads" },
    { key: "cpu", label: "CPU", numeric: true, format: percent, hint: "Percentage of one core" },
  ];
  const topics = [
    { key: "name", label: "Topic", cell: (row) => html`<a href=${path`/topics/${row.name}`}>${row.name}</a>` },
    { key: "records_in_per_s", label: "In", numeric: true, format: rate, width: "84px" },
    { key: "records_out_per_s", label: "Out", numeric: true, format: rate, width: "88px" },
  ];
  const trend = (row) => (row.stuck || row.pause ? html`<${Badge} tone="warning">${row.pause ? "paused" : "stuck"}<//>` : html`<span class="muted">${row.trend === "unknown" ? UNKNOWN : row.trend}</span>`);
  const groups = [
    { key: "group", label: "Group", cell: (row) => html`<a href=${path`/groups/${row.group}`}>${row.group}</a>` },
    { key: "lag", label: "Lag", numeric: true, cell: (row) => atLeast(compact(row.lag), row.unknown_lags), width: "76px" },
    { key: "trend", label: "Trend", cell: trend, width: "88px" },
  ];
  const noTraffic = html`<${Empty} title="No traffic" unknown=${overview.missing_nodes.length > 0} command=${overview.topics ? "ottla produce TOPIC" : "ottla topics create orders"} />`;
  const noGroups = html`<${Empty} title="No groups" unknown=${!overview.has_all_groups} command="ottla consume TOPIC --group NAME" />`;
  return html`<div class="overview-grid">
    <${Card} title="Nodes" flush><${Table} label="Nodes" columns=${nodes} rows=${overview.nodes} rowKey=${(row) => row.node_id} /><//>
    <${Card} title="Busiest topics" flush>
      <div class="names"><${Table} label="Busiest topics" columns=${topics} rows=${overview.busiest_topics} rowKey=${(row) => row.name} empty=${noTraffic} /></div>
    <//>
    <${Card} title="Groups with the most lag" flush>
      <div class="names"><${Table} label="Groups with the most lag" columns=${groups} rows=${overview.slowest_groups} rowKey=${(row) => row.group} empty=${noGroups} /></div>
    <//>
  </div>`;
}

export default function Overview() {
  const [query, setQuery] = useQuery();
  const overview = useLive("/overview");
  const history = useLive(withQuery("/history", { range_s: query.range_s }));
  if (overview.error?.status === 403) {
    return html`<${Page} title="Overview">
      <${Failure} error=${overview.error} />
      <p>You can still see your <a href="/topics">topics</a> and <a href="/groups">groups</a>.</p>
    <//>`;
  }
  const ranges = html`<${Choice} label="Time range" options=${RANGES} value=${query.range_s ?? ""} onChange=${(range_s) => setQuery({ range_s })} />`;
  return html`<${Page} title="Overview" actions=${ranges}>
    <${Loaded} result=${overview}>
      ${(data) => html`<${Health} overview=${data} error=${overview.error} />
        <${Figures} overview=${data} />
        <div class="overview-charts stack"><${Loaded} result=${history}>${(found) => html`<${Charts} history=${found} overview=${data} />`}<//></div>
        <${Lists} overview=${data} />`}
    <//>
  <//>`;
}
