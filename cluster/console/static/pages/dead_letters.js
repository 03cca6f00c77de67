// The records that handlers have given up: all groups that have any, or those of one group.
import { Ago, Badge, Card, Choice, Loaded, Page } from "../ui/components.js";
import { commandLine, number, plural } from "../ui/format.js";
import { useLive } from "../ui/live.js";
import { path, useQuery, withQuery } from "../ui/location.js";
import { html, useState } from "../ui/preact.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import { DeadLetterDetails, Decision } from "./failures/dead_letter_dialogs.js";
import * as parts from "./failures/parts.js";

const STATUSES = [["waiting", "Waiting"], ["redriven", "Redriven"], ["discarded", "Discarded"]];
const time = (key, label) => ({ key, label, numeric: true, optional: true, width: "140px", cell: (row) => html`<${Ago} ms=${row[key]} />` });

const GROUP_COLUMNS = [
  { key: "group", label: "Group", cell: ({ group }) => html`<a href=${withQuery("/dead-letters", { group })}>${group}</a>` },
  { key: "waiting", label: "Dead letters", numeric: true, width: "120px", cell: (row) => html`<b>${number(row.waiting)}</b>` },
  parts.EXCEPTIONS_COLUMN,
  time("oldest_ms", "Oldest"),
  time("newest_ms", "Newest"),
];
const COLUMNS = [
  { key: "number", label: "No.", width: "64px", optional: true },
  parts.keyColumn((row) => ({ number: row.number })),
  { key: "exception", label: "Exception", cell: (row) => html`${row.is_edited && html`<${Badge}>edited<//>`} <${parts.Cause} ...${row} />` },
  { key: "topic", label: "Partition", width: "14%", optional: true, cell: (row) => `${row.topic}-${row.partition}` },
  { key: "attempts", label: "Attempts", numeric: true, optional: true, width: "84px" },
  time("given_up_ms", "Given up"),
  {
    key: "details",
    width: "92px",
    numeric: true,
    optional: true,
    cell: (row) => html`<a class="button small" aria-label="Details of ${row.number}" href=${parts.changedUrl({ number: row.number })}>Details</a>`,
  },
];

function Overview() {
  const empty = (coverage) => html`<${parts.NoFailures} title="There are no open dead letters." coverage=${coverage}
    needed="each group's topic GROUP.dead-letters">
    A record is given up after its last attempt by a worker of Consume, Pull or an ottla.App.
    It then waits here until somebody redrives or discards it.
  <//>`;
  return html`<${Page} title="Dead letters" subtitle="Records that workers have given up on. Choose a group to inspect, edit and redrive them.">
    <${Loaded} result=${useLive("/dead-letters")}>
      ${({ groups, coverage }) => html`<${parts.Coverage} coverage=${coverage} command="ottla dead-letters list GROUP" />
        <${Card} flush>
          <${Table} label="Groups with dead letters" columns=${GROUP_COLUMNS} rows=${groups} rowKey=${(row) => row.group} sort="-waiting" empty=${empty(coverage)} />
        <//>`}
    <//>
  <//>`;
}

function Paging({ list: { rows, matching, next_start }, start }) {
  if (rows.length === matching) return null;
  return html`<div class="row">
    <span class="muted">Showing ${number(rows.length)} of ${number(matching)}, oldest first.</span>
    ${start && html`<a class="button" href=${parts.changedUrl({ start: "" })}>First page</a>`}
    ${next_start !== null && html`<a class="button" href=${parts.changedUrl({ start: next_start })}>Next page</a>`}
  </div>`;
}

/** A decision must not include dead letters that arrive while the user reads the question. */
function DecideAll({ group, verdict, onClose, ...shown }) {
  const [{ list: { matching, last_number }, filter }] = useState(shown);
  const selection = { ...filter, up_to: last_number };
  const subject = plural(matching, "dead letter") + parts.describeFilter(filter);
  return html`<${Decision} group=${group} verdict=${verdict} selection=${selection} subject=${subject} onClose=${onClose} />`;
}

function OfGroup({ group }) {
  const [{ status = "waiting", start, number: chosen }, setQuery] = useQuery();
  const filter = parts.useFilter();
  const result = parts.useLatest(useLive(withQuery(path`/groups/${group}/dead-letters`, { ...filter, status, start })));
  const [verdict, setVerdict] = useState();
  const list = result.data;
  const logs = list ? [list.log_topic, ...list.retry_logs] : [];
  const mayDecide = parts.mayDecide(useRights({ topic: logs }), logs);
  const maySeeSources = parts.useMaySeeSources(list?.topics.map((each) => each.name) ?? []);
  const which = list && parts.describeCount(list.matching, filter);
  const actions = mayDecide && status === "waiting" && list?.matching > 0 && !list.coverage.skipped && html`
    <button type="button" class="danger" disabled=${!result.isCurrent} onClick=${() => setVerdict("discard")}>Discard ${which}</button>
    ${maySeeSources && html`<button type="button" class="primary" disabled=${!result.isCurrent} onClick=${() => setVerdict("redrive")}>Redrive ${which}</button>`}`;
  const empty = list && html`<${parts.NoFailures} title="There is no ${status} dead letter${parts.describeFilter(filter)}${start ? " on this page" : ""}."
    coverage=${list.coverage} topic=${list.log_topic} needed="the topic ${list.log_topic}" />`;
  return html`<${parts.GroupFailuresPage} group=${group} kind="Dead letters" other=${{ label: "Group's retries", href: "/retries" }} actions=${actions}>
    <${Loaded} result=${result}>
      ${() => html`<${parts.Filters} list=${list}>
          <${Choice} label="Status" options=${STATUSES} value=${status} onChange=${(each) => setQuery({ status: each, start: "" })} />
        <//>
        <${parts.Coverage} coverage=${list.coverage} command=${commandLine("ottla dead-letters list {}", group)} />
        <${Paging} list=${list} start=${start} />
        <${Card} flush><${Table} label="Dead letters" columns=${COLUMNS} rows=${list.rows} rowKey=${(row) => row.number} fixed empty=${empty} /><//>
        ${verdict && html`<${DecideAll} group=${group} verdict=${verdict} list=${list} filter=${filter} onClose=${() => setVerdict()} />`}
        ${chosen && html`<${DeadLetterDetails} key=${chosen} group=${group} chosen=${chosen} onClose=${() => setQuery({ number: "" })} />`}`}
    <//>
  <//>`;
}

export default function DeadLetters() {
  const [{ group }] = useQuery();
  return group ? html`<${OfGroup} key=${group} group=${group} />` : html`<${Overview} />`;
}
