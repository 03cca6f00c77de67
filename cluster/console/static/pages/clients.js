// The clients of all nodes: their traffic, their connections, their quotas and their errors.
import { Ago, Badge, Card, Choice, Empty, Loaded, Page, Search, Stat, Stats } from "../ui/components.js";
import { atLeast, byteRate, bytes, compact, duration, number, plural, rate, UNKNOWN } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { useQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { html } from "../ui/preact.js";
import { Table } from "../ui/table.js";

const MEANINGS = {
  NOT_LEADER_OR_FOLLOWER: "The leader has changed; clients retry.",
  FENCED_LEADER_EPOCH: "The leader has changed; clients retry.",
  UNKNOWN_LEADER_EPOCH: "The leader has changed; clients retry.",
  UNKNOWN_TOPIC_OR_PARTITION: "The topic does not exist, or is new.",
  NOT_ENOUGH_REPLICAS: "Too few replicas were in sync.",
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: "Too few replicas were in sync.",
  REQUEST_TIMED_OUT: "The replicas did not confirm in time.",
  OFFSET_OUT_OF_RANGE: "A consumer's offset is not in the log.",
  MESSAGE_TOO_LARGE: "A batch exceeded max.message.bytes.",
  INVALID_RECORD: "A record broke a rule of its topic, such as a missing key in a compacted one.",
  SASL_AUTHENTICATION_FAILED: "A login has failed, or was missing. The audit log says why.",
  TOPIC_AUTHORIZATION_FAILED: "No ACL allows the request.",
  GROUP_AUTHORIZATION_FAILED: "No ACL allows the request.",
  CLUSTER_AUTHORIZATION_FAILED: "No ACL allows the request.",
  TOPIC_ALREADY_EXISTS: "A client tried to create an existing topic.",
  GROUP_ID_NOT_FOUND: "The group does not exist, or is new.",
  RESOURCE_NOT_FOUND: "A client asked for something that does not exist, such as a user before creating it.",
  NOT_COORDINATOR: "The coordinator has changed; clients retry.",
  COORDINATOR_NOT_AVAILABLE: "The coordinator was not ready; clients retry.",
  COORDINATOR_LOAD_IN_PROGRESS: "The coordinator was not ready; clients retry.",
  MEMBER_ID_REQUIRED: "A normal step when a member joins a group.",
  REBALANCE_IN_PROGRESS: "A normal step of a rebalance.",
  UNKNOWN_MEMBER_ID: "A member was removed from its group.",
  ILLEGAL_GENERATION: "A member has missed a rebalance.",
  FENCED_MEMBER_EPOCH: "A member has missed a rebalance.",
};
const QUOTA_UNITS = {
  request_percentage: (value) => `${compact(value)}\u00a0%`,
  controller_mutation_rate: (value) => `${compact(value)} partitions/s`,
  connection_creation_rate: (value) => `${compact(value)} connections/s`,
};

const orDash = (text) => text || html`<span class="muted">${UNKNOWN}</span>`;
const limit = (quota, value) => (QUOTA_UNITS[quota] ?? byteRate)(value);
const total = (values) => values.reduce((sum, each) => sum + each, 0);
const keyOf = (...parts) => JSON.stringify(parts);

const CLIENT_COLUMNS = [
  { key: "client_id", label: "Client id", format: orDash, hint: "Only Kafka clients send one" },
  { key: "software", label: "Software", format: orDash, width: "24%" },
  { key: "principal", label: "Principal", optional: true, width: "17%" },
  { key: "listener", label: "Listener", optional: true, width: "100px" },
  { key: "hosts", label: "Hosts", optional: true, sortable: false, format: (hosts) => hosts.join(", "), width: "17%" },
  { key: "connections", label: "Connections", numeric: true, format: number, width: "120px" },
];
const ERROR_COLUMNS = [
  { key: "code", label: "Code", cell: (row) => html`<code>${row.code}</code>` },
  { key: "meaning", label: "Meaning", optional: true, wrap: true, cell: (row) => html`<span class="muted">${MEANINGS[row.code]}</span>` },
  { key: "count", label: "Count", numeric: true, format: number },
];
const QUOTA_COLUMNS = [
  { key: "entity", label: "Applies to", format: (entity) => Object.entries(entity).map(([kind, name]) => (name === null ? `each ${kind}` : `${kind} ${name}`)).join(", ") },
  { key: "quota", label: "Quota", cell: (row) => html`<code>${row.quota}</code>` },
  { key: "rate", label: "Limit per node", numeric: true, cell: (row) => limit(row.quota, row.rate) },
];
const THROTTLED_COLUMNS = [
  { key: "client_id", label: "Client id", format: (name) => name || "all" },
  { key: "user", label: "User", format: (name) => name || "all" },
  { key: "node_id", label: "Node", numeric: true },
  { key: "quota", label: "Quota", optional: true, cell: (row) => html`<code>${row.quota}</code> of ${limit(row.quota, row.rate)}` },
  { key: "last_throttled_ms", label: "Throttled", cell: (row) =>
    row.delay_ms ? html`<${Badge} tone="warning">now, by ${duration(row.delay_ms)}<//>` : html`<${Ago} ms=${row.last_throttled_ms} />` },
];

function LastError({ time_ms, code, topic }) {
  return html`<code title=${MEANINGS[code]}>${code}</code><p class="hint">${topic && `${topic} · `}<${Ago} ms=${time_ms} /></p>`;
}

/** period: "per_s" or "total". */
function trafficColumns(period) {
  const [count, size] = period === "total" ? [compact, bytes] : [rate, byteRate];
  const amount = (key, label, format, more) => ({ key, label, numeric: true, width: "100px", value: (row) => row[period][key], cell: (row) => format(row[period][key]), ...more });
  const client = (row) => (row.isRest ? html`<span class="muted">All other clients</span>` : html`${orDash(row.name)}<p class="hint">${row.listener}</p>`);
  return [
    { key: "name", label: "Client", hint: "The client id, or the user agent", wrap: true, cell: client },
    { key: "principal", label: "User", optional: true, width: "130px", format: (name) => name.replace(/^User:/, "") },
    { key: "host", label: "Host", optional: true, width: "120px" },
    amount("requests", "Requests", count),
    amount("bytes_in", "Bytes in", size, { optional: true }),
    amount("bytes_out", "Bytes out", size, { optional: true }),
    amount("errors", "Errors", count, { width: "84px" }),
    { key: "last_error", label: "Last error", optional: true, wrap: true, width: "250px", value: (row) => row.last_error?.time_ms,
      cell: (row) => row.last_error && html`<${LastError} ...${row.last_error} />` },
  ];
}

function Traffic({ data: { traffic, other_traffic: rest, missing_nodes, uncounted_nodes: uncounted } }) {
  const [query, setQuery] = useQuery();
  const [wanted, period] = [(query.q ?? "").toLowerCase(), query.period === "total" ? "total" : "per_s"];
  const rows = traffic.filter((each) => [each.name, each.principal, each.host, each.last_error?.topic].join(" ").toLowerCase().includes(wanted));
  if (rest.total.requests) rows.push({ ...rest, isRest: true });
  const empty = html`<${Empty} title=${wanted ? "No client matches" : "No requests"} unknown=${missing_nodes.length + uncounted.length > 0} />`;
  const note = `The busiest clients of Kafka, gRPC and HTTP, ${period === "total" ? "since the nodes started" : "in the last seconds"}.${
    uncounted.length ? ` Those of node ${uncounted.join(" and ")} are missing until it is upgraded.` : ""}`;
  const actions = html`<${Choice} label="Figures" options=${[["per_s", "Per second"], ["total", "Total"]]} value=${period} onChange=${(each) => setQuery({ period: each })} />
    <div><${Search} label="Find a client" /></div>`;
  return html`<${Card} title="Traffic" note=${note} actions=${actions} flush>
    <${Table} label="Traffic" columns=${trafficColumns(period)} rows=${rows} sortParameter="traffic" empty=${empty}
      rowKey=${(row) => keyOf(row.name, row.principal, row.host, row.listener)} />
  <//>`;
}

function Connections({ data: { clients, unlisted, missing_nodes } }) {
  const wanted = (useQuery()[0].q ?? "").toLowerCase();
  const rows = clients.filter((each) => [each.client_id, each.software, each.principal, ...each.hosts].join(" ").toLowerCase().includes(wanted));
  const empty = wanted ? html`<${Empty} title="No client matches" />` : html`<${Empty} title="No clients" unknown=${missing_nodes.length > 0} command="ottla consume TOPIC" />`;
  const note = `Kafka connections, and gRPC connections with an open stream.${unlisted ? ` ${plural(unlisted, "more is", "more are")} not listed.` : ""}`;
  return html`<${Card} title="Connections" note=${note} flush>
    <${Table} label="Connections" columns=${CLIENT_COLUMNS} rows=${rows} sort="-connections" empty=${empty}
      rowKey=${(row) => keyOf(row.client_id, row.software, row.principal, row.listener)} />
  <//>`;
}

function Quotas({ quotas }) {
  const rows = (quotas ?? []).flatMap(({ entity, rates }) => Object.entries(rates).map(([quota, rate]) => ({ entity, quota, rate })));
  const command = "ottla kafka-configs --bootstrap-server HOST:PORT --client NAME --alter --add-config producer_byte_rate=1000000";
  const empty = quotas ? html`<${Empty} title="No quotas" command=${command} />` : html`<${Empty} title="You do not have permission to see quotas" />`;
  return html`<${Card} title="Quotas" note="Clients that exceed a quota are throttled." flush>
    <${Table} label="Quotas" columns=${QUOTA_COLUMNS} rows=${rows} rowKey=${(row) => keyOf(row.entity, row.quota)} empty=${empty} />
  <//>`;
}

function Activity({ data }) {
  const errors = Object.entries(data.errors).map(([code, count]) => ({ code, count }));
  const isPartial = data.missing_nodes.length > 0;
  const delayed = new Set(data.throttled.filter((each) => each.delay_ms).map((each) => keyOf(each.user, each.client_id))).size;
  return html`<${Stats}>
      <${Stat} label="Connections" value=${atLeast(number(total(data.clients.map((each) => each.connections)) + data.unlisted), isPartial)} note="to all nodes" />
      <${Stat} label="Errors" value=${atLeast(number(total(errors.map((each) => each.count))), isPartial)} note="in the last hour" />
      <${Stat} label="Throttled now" value=${data.quotas ? atLeast(number(delayed), isPartial) : UNKNOWN} tone=${delayed ? "warning" : ""}
        note=${data.quotas && plural(total(data.quotas.map((each) => Object.keys(each.rates).length)), "quota")} />
    <//>
    <${MissingNodes} nodes=${data.missing_nodes}>Some traffic, connections and errors may be missing.<//>
    <${Traffic} data=${data} />
    <${Connections} data=${data} />
    ${data.throttled.length > 0 &&
    html`<${Card} title="Throttling" note="Clients that have exceeded a quota in the last hour." flush>
      <${Table} label="Throttling" columns=${THROTTLED_COLUMNS} rows=${data.throttled} sort="client_id" sortParameter="throttled"
        rowKey=${(row) => keyOf(row.node_id, row.quota, row.user, row.client_id)} />
    <//>`}
    <div class="columns">
      <${Card} title="Errors" note="Errors in the last hour, counted once per failed request or partition." flush>
        <${Table} label="Errors" columns=${ERROR_COLUMNS} rows=${errors} rowKey=${(row) => row.code} empty=${html`<${Empty} title="No errors" unknown=${isPartial} />`} />
      <//>
      <${Quotas} quotas=${data.quotas} />
    </div>`;
}

export default function Clients() {
  const clients = useLive("/clients");
  return html`<${Page} title="Clients"><${Loaded} result=${clients}>${(data) => html`<${Activity} data=${data} />`}<//><//>`;
}
