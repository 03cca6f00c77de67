// One group: its lag or its jobs, why it does not move, its partitions and its members.
import { useRequest } from "../ui/api.js";
import { Chart } from "../ui/chart.js";
import { Ago, Badge, Card, Empty, Loaded, Notice, Page, Prose, Stat, Stats } from "../ui/components.js";
import { DialogButton } from "../ui/dialog.js";
import { atLeast, duration, number, plural, rate, UNKNOWN } from "../ui/format.js";
import { now, useLive } from "../ui/live.js";
import { path, recordUrl, withQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { html } from "../ui/preact.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { DeleteGroup, DeleteOffsets, ResetOffsets } from "./group/actions.js";
import { PauseGroup, PurgeGroup, ResumeGroup } from "./group/controls.js";
import { Jobs, QueueFigures } from "./group/queue.js";
import { behindMs, GroupStatus, statusOf } from "./group/status.js";

const HISTORY_EVERY_MS = 5000;
const NAMED_MAX = 3;
const HEADLINES = {
  Paused: "This group is paused.",
  Stuck: "This group is stuck.",
  "Handlers failing": "The handlers of this group are failing.",
  "No members": "This group has no active consumers.",
  "Open transaction": "This group is waiting for an open transaction.",
  "Lag unknown": "The lag of this group is unknown.",
  Behind: "This group is more than a minute behind.",
  "Falling behind": "This group is falling behind.",
};
const keyOf = (row) => `${row.topic}-${row.partition}`;
const nameOf = (member) => member.instance_id || member.member_id;

function nextRecord({ topic, partition, committed_offset, log_start_offset, next_record_offset }) {
  return recordUrl(topic, partition, Math.max(committed_offset, log_start_offset ?? 0, next_record_offset ?? 0));
}

/** Without a commit, a member is at the first record, unless its auto.offset.reset is latest. */
function NextRecordLink({ row }) {
  const isAtFirst = row.committed_offset === null && row.high_watermark > Math.max(row.log_start_offset, row.next_record_offset);
  return (row.lag > 0 || isAtFirst) && html`<a href=${nextRecord(row)}>${isAtFirst ? "First" : "Next"} record</a>`;
}

/** Returns ascending numbers as "0–3, 7". */
function ranges(numbers) {
  const isInner = (index) => numbers[index - 1] === numbers[index] - 1 && numbers[index + 1] === numbers[index] + 1;
  return numbers.map((each, index) => (isInner(index) ? "–" : each)).join(", ").replace(/(, –)+, /g, "–");
}

/** Joins what the worker and the node know about each partition. */
function partitionRows({ positions, members }, lags = []) {
  const byKey = new Map(lags.map((each) => [keyOf(each), each]));
  const byId = new Map(members.map((each) => [each.member_id, each]));
  return positions.map((each) => ({ ...byKey.get(keyOf(each)), ...each, member: byId.get(each.member_id) }));
}

const figure = { numeric: true, optional: true, format: number, width: "120px" };
const PARTITION_COLUMNS = [
  {
    key: "partition",
    label: "Partition",
    value: keyOf,
    cell: (row) => html`${row.exists ? html`<a href=${path`/topics/${row.topic}`}>${keyOf(row)}</a>` : keyOf(row)}${" "}
      ${!row.exists && html`<${Badge}>Deleted<//>`} ${row.stuck && row.member && html`<${Badge} tone="critical">Stuck<//>`}`,
  },
  { key: "member_id", label: "Member", optional: true, cell: ({ member }) => (member ? html`<span title=${nameOf(member)}>${nameOf(member)}</span>` : UNKNOWN) },
  { key: "committed_offset", label: "Committed", ...figure },
  { key: "committed_ms", label: "Last commit", ...figure, width: "136px", cell: (row) => html`<${Ago} ms=${row.committed_ms} />` },
  { key: "lag", label: "Lag", ...figure, optional: false, width: "96px" },
  { key: "lag_s", label: "Behind by", ...figure, width: "110px", value: behindMs, cell: (row) => duration(behindMs(row)) },
  { key: "next", numeric: true, width: "110px", cell: (row) => html`<${NextRecordLink} row=${row} />` },
];
/** Several members of a share group read a partition, and they commit nothing. */
const SHARE_COLUMNS = PARTITION_COLUMNS.filter(({ key }) => !["member_id", "committed_ms"].includes(key))
  .map((column) => (column.key === "committed_offset" ? { ...column, label: "Start offset" } : column));
const MEMBER_COLUMNS = [
  { key: "member_id", label: "Member", cell: nameOf },
  { key: "client_id", label: "Client", optional: true },
  { key: "host", label: "Host", optional: true, width: "150px" },
  {
    key: "partitions",
    label: "Partitions",
    format: (topics) => Object.entries(topics).map(([topic, numbers]) => `${topic} ${ranges(numbers)}`).join("; ") || "none",
  },
];

/** Names the offset at which each partition stands, for the first few members. */
function StuckMembers({ rows }) {
  const members = [...new Set(rows.map((each) => each.member))].slice(0, NAMED_MAX);
  const named = members.map((member) => rows.filter((each) => each.member === member).slice(0, NAMED_MAX));
  const others = rows.length - named.flat().length;
  const place = (row, index, all) => html`${index > 0 && (index < all.length - 1 ? ", " : " and ")}
    <a class="nowrap" href=${nextRecord(row)}>offset ${row.committed_offset} of ${keyOf(row)}</a>`;
  return html`${named.map((own) => html`<p>Member ${nameOf(own[0].member)} at ${own[0].member.host} is stuck at ${own.map(place)}.</p>`)}
    ${others > 0 && html`<p>${plural(others, "other partition is", "other partitions are")} also stuck.</p>`}
    <p class="hint">A member may be busy with a record, paused, or unable to commit.</p>`;
}

function Reasons({ diagnosis: { reasons, progress, is_measuring }, summary, rows }) {
  const { label, tone } = summary ? statusOf(summary) : {};
  const stuck = rows.filter((each) => each.stuck && each.member && each.lag);
  const actions = stuck.length === 1 && html`<a class="button" href=${nextRecord(stuck[0])}>Show that record</a>`;
  const paragraphs = (texts) => texts.map((each) => html`<p><${Prose} text=${each} /></p>`);
  return html`<${Notice} tone=${HEADLINES[label] ? tone : "neutral"} title=${HEADLINES[label]} actions=${actions}>
    ${stuck.length > 0 && html`<${StuckMembers} rows=${stuck} />`}
    ${paragraphs(stuck.length ? reasons : [...reasons, ...progress])}
    ${is_measuring && !stuck.length && html`<p class="hint">Measuring its progress for a few seconds…</p>`}
  <//>`;
}

function Figures({ group, summary }) {
  const { lag, unknown_lags, trend, lag_change_per_s, caught_up_in_s, retries, dead_letters } = summary;
  const change = ["rising", "falling"].includes(trend) ? `, ${trend} by ${rate(Math.abs(lag_change_per_s))}` : "";
  const isCatchingUp = lag > 0 && !unknown_lags && caught_up_in_s !== null;
  const failures = (page) => withQuery(page, { group });
  return html`<${Stats}>
    <${Stat} label="Lag" value=${atLeast(number(lag), unknown_lags)}
      note=${unknown_lags ? `unknown in ${plural(unknown_lags, "partition")}` : lag === null ? "no committed offsets" : `records${change}`} />
    <${Stat} label="Behind by" value=${duration(behindMs(summary))} note="age of the oldest unread record" />
    <${Stat} label="Caught up" value=${lag === 0 ? "Yes" : isCatchingUp ? `in ${duration(caught_up_in_s * 1000)}` : UNKNOWN}
      note=${lag > 0 && (isCatchingUp ? "at the rate of the last minute" : trend !== "unknown" && "the lag is not decreasing")} />
    ${!summary.is_share &&
    html`<${Stat} label="Retries" value=${number(retries)} tone=${retries ? "warning" : ""} note=${html`<a href=${failures("/retries")}>Show retries</a>`} />
      <${Stat} label="Dead letters" value=${atLeast(number(dead_letters), summary.may_have_more_dead_letters)} tone=${dead_letters ? "warning" : ""}
        note=${html`<a href=${failures("/dead-letters")}>Show dead letters</a>`} />`}
  <//>`;
}

function History({ group, summary }) {
  const history = useRequest(path`/groups/${group}/history`, { everyMs: HISTORY_EVERY_MS });
  return html`<${Loaded} result=${history}>
    ${({ times_ms, lag, consumed_per_s, produced_per_s }) => html`<div class="columns">
      <${Card} title="Lag in the last hour">
        <${Chart} label="The lag over time" height=${120} times=${[...times_ms, now()]} series=${[{ label: "Records", values: [...lag, summary.lag] }]}
          format=${number} />
      <//>
      <${Card} title="Records per second">
        <${Chart} label="Consumed and produced records over time" height=${120} times=${times_ms} format=${rate}
          series=${[{ label: "Consumed", values: consumed_per_s }, { label: "Produced", values: produced_per_s }]} />
      <//>
    </div>`}
  <//>`;
}

function Actions({ group, diagnosis, summary }) {
  const topics = [...new Set(diagnosis.positions.map((each) => each.topic))];
  const may = useRights({ group, topic: topics });
  const mayForSome = (name) => (topics.length ? topics.some((each) => may(name, [each])) : may(name));
  const hasOffsets = diagnosis.positions.some((each) => each.committed_offset !== null);
  const button = (label, View, style) => html`<${DialogButton} label=${label} class=${style}>
    ${(close) => html`<${View} group=${group} diagnosis=${diagnosis} onClose=${close} />`}
  <//>`;
  return html`${summary?.pause && may("ResumeGroup") && button("Resume", ResumeGroup)}
    ${summary?.queue && !summary.pause && may("PauseGroup") && button("Pause", PauseGroup)}
    ${summary?.queue && may("PurgeGroup") && button("Purge", PurgeGroup)}
    ${mayForSome("OffsetCommit") && button("Reset offsets", ResetOffsets)}
    ${hasOffsets && mayForSome("OffsetDelete") && button("Delete offsets", DeleteOffsets)}
    ${may("DeleteGroups") && button("Delete", DeleteGroup, "danger")}`;
}

function Tables({ diagnosis: { members, protocol }, rows }) {
  return html`<${Card} title="Partitions" flush>
      <${Table} label="Partitions" columns=${protocol === "share" ? SHARE_COLUMNS : PARTITION_COLUMNS} rows=${rows} rowKey=${keyOf} sort="partition"
        rowTone=${(row) => row.stuck && row.member && "critical"} empty=${html`<${Empty} title="The group has no partitions and no offsets." />`} />
    <//>
    <${Card} title="Members" flush>
      <${Table} label="Members" columns=${MEMBER_COLUMNS} rows=${members} rowKey=${(row) => row.member_id}
        empty=${html`<${Empty} title="The group has no members." />`} />
    <//>`;
}

export default function Group({ group }) {
  const result = useLive(path`/groups/${group}`);
  const lag = useLive(path`/groups/${group}/lag`).data;
  const [diagnosis, summary] = [result.data, lag?.summary];
  const rows = diagnosis && partitionRows(diagnosis, lag?.partitions);
  const subtitle = diagnosis && [
    diagnosis.state,
    plural(diagnosis.members.length, "member"),
    diagnosis.protocol === "share" ? "share group" : `${diagnosis.protocol} protocol`,
    diagnosis.assignor && `${diagnosis.assignor} assignor`,
    `coordinated by node ${diagnosis.coordinator}`,
  ].filter(Boolean).join(" · ");
  return html`<${Page} title=${group} subtitle=${subtitle} parent=${{ label: "Groups", href: "/groups" }}
    badges=${summary && html`<${GroupStatus} summary=${summary} />`} actions=${diagnosis && html`<${Actions} group=${group} diagnosis=${diagnosis} summary=${summary} />`}>
    <${Loaded} result=${result}>${() => html`<${Reasons} diagnosis=${diagnosis} summary=${summary} rows=${rows} />`}<//>
    ${lag &&
    html`<${MissingNodes} nodes=${lag.missing_nodes}>The lag and its history may be incomplete.<//>
      <${summary.queue ? QueueFigures : Figures} group=${group} summary=${summary} />
      ${diagnosis?.jobs && html`<${Jobs} jobs=${diagnosis.jobs} count=${summary.queue?.in_progress ?? null} />`}
      <${History} group=${group} summary=${summary} />`}
    ${diagnosis && html`<${Tables} diagnosis=${diagnosis} rows=${rows} />`}
  <//>`;
}
