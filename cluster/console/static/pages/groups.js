// The list of groups, with those that need attention first.
import { Badge, Card, Empty, Loaded, Notice, Page, Search } from "../ui/components.js";
import { atLeast, duration, number, plural, rate } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { path, useQuery, withQuery } from "../ui/location.js";
import { MissingNodes } from "../ui/missing_nodes.js";
import { html, useMemo } from "../ui/preact.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { behindMs, GroupStatus, statusOf } from "./group/status.js";

const NAMES_MAX = 5;
const ARROWS = { rising: "↗", falling: "↘" };
const link = ({ group }) => html`<a href=${path`/groups/${group}`} title=${group}>${group}</a>`;
const inProgress = ({ queue }) => queue?.in_progress ?? null;
const toneOf = (row) => ["critical", "warning"].find((each) => each === statusOf(row).tone);

function failures(key, label, page, width) {
  const count = (row) => atLeast(number(row[key]), row[`may_have_more_${key}`]);
  const cell = (row) => (row[key] ? html`<a href=${withQuery(page, { group: row.group })}>${count(row)}</a>` : html`<span class="muted">${number(row[key])}</span>`);
  return { key, label, cell, width, numeric: true, optional: true };
}

const COLUMNS = [
  { key: "group", label: "Group", cell: (row) => html`${link(row)} ${row.is_share && html`<${Badge}>Share group<//>`}` },
  { key: "status", label: "Status", width: "124px", value: (row) => statusOf(row).rank, cell: (row) => html`<${GroupStatus} summary=${row} />` },
  { key: "topics", label: "Topics", optional: true, value: (row) => row.topics.join(), format: (topics) => topics.join(", ") },
  { key: "members", label: "Members", numeric: true, optional: true, format: number, width: "90px" },
  {
    key: "lag",
    label: "Lag",
    hint: "Records that the group has not finished, without those in its retry log",
    numeric: true,
    width: "110px",
    cell: (row) => html`<span class="muted" title=${row.trend}>${row.lag > 0 && ARROWS[row.trend]}</span> ${atLeast(number(row.lag), row.unknown_lags)}`,
  },
  { key: "lag_s", label: "Behind by", numeric: true, optional: true, width: "110px", value: behindMs, cell: (row) => duration(behindMs(row)) },
  { key: "consumed_per_s", label: "Consumed", numeric: true, optional: true, format: rate, width: "100px" },
  { key: "in_progress", label: "In progress", numeric: true, optional: true, width: "104px", value: inProgress, cell: (row) => row.queue && number(inProgress(row)) },
  failures("retries", "Retries", "/retries", "80px"),
  failures("dead_letters", "Dead letters", "/dead-letters", "114px"),
];

function StuckGroups({ groups }) {
  const stuck = groups.filter((each) => toneOf(each) === "critical");
  if (!stuck.length) return null;
  return html`<${Notice} tone="critical"
    title="${plural(stuck.length, "group is", "groups are")} not making progress despite having members.">
    Find out why: ${stuck.slice(0, NAMES_MAX).map((each, index) => html`${index > 0 && ", "}${link(each)}`)}
    ${stuck.length > NAMES_MAX && ` and ${number(stuck.length - NAMES_MAX)} more`}
  <//>`;
}

function GroupTable({ groups, unknown }) {
  const [{ q = "" }] = useQuery();
  const text = q.trim().toLowerCase();
  const rows = useMemo(() => groups.filter((each) => [each.group, ...each.topics].some((name) => name.toLowerCase().includes(text))), [groups, text]);
  const maySeeAll = useRights({ group: "*" })("DescribeGroups");
  const empty = groups.length
    ? html`<${Empty} title="No group matches." unknown=${unknown} />`
    : html`<${Empty} title=${maySeeAll ? "There are no groups yet." : "There is no group that you may describe."} unknown=${unknown} command="ottla consume orders --group billing">A group exists as soon as a consumer joins it.<//>`;
  return html`<div class="row toolbar">
      <${Search} label="Filter by group or topic" />
      <span class="muted count">${number(rows.length)} of ${plural(groups.length, unknown ? "known group" : "group")}</span>
    </div>
    <${Card} flush>
      <${Table} label="Groups" columns=${COLUMNS} rows=${rows} rowKey=${(row) => row.group} rowTone=${toneOf} sort="status" empty=${empty} />
    <//>`;
}

export default function Groups() {
  return html`<${Page} title="Groups">
    <${Loaded} result=${useLive("/groups")}>
      ${({ groups, missing_nodes, has_all_groups }) => html`<${MissingNodes} nodes=${missing_nodes}>Some groups may be missing.<//>
        <${StuckGroups} groups=${groups} />
        <${GroupTable} groups=${groups} unknown=${!has_all_groups} />`}
    <//>
  <//>`;
}
