// The records that wait for a retry: all groups that have any, or those of one group by key.
import { request, useRequest } from "../ui/api.js";
import { Ago, Badge, Card, Facts, Loaded, Notice, Page } from "../ui/components.js";
import { ActionButton, Dialog, FormDialog, toast } from "../ui/dialog.js";
import { commandLine, number, plural } from "../ui/format.js";
import { now, useLive } from "../ui/live.js";
import { path, useQuery, withQuery } from "../ui/location.js";
import { html, useState } from "../ui/preact.js";
import { RecordDetails } from "../ui/record.js";
import { useRights } from "../ui/session.js";
import { Table } from "../ui/table.js";
import * as parts from "./failures/parts.js";

const DETAILS_EVERY_MS = 2000;
const positionOf = ({ topic, partition, offset }) => ({ topic, partition, offset });
const nameOf = (row) => `${row.topic}:${row.partition}:${row.offset}`;

function NextAttempt({ state, due_ms }) {
  if (state === "running") return html`<${Badge} tone="accent">Running<//>`;
  if (state === "blocked") return html`<${Badge} tone="warning" title="Until its dead letter is redriven or discarded">Blocked<//>`;
  return due_ms > now() ? html`<${Ago} ms=${due_ms} />` : "due now";
}

const NEXT_COLUMN = { key: "due_ms", label: "Next attempt", numeric: true, width: "126px", cell: (row) => html`<${NextAttempt} ...${row} />` };
const GROUP_COLUMNS = [
  {
    key: "group",
    label: "Group",
    cell: ({ group, is_outage }) => html`<a href=${withQuery("/retries", { group })}>${group}</a> ${is_outage && html`<${Badge} tone="critical">Outage<//>`}`,
  },
  { key: "keys", label: "Keys", numeric: true, format: number, width: "90px", optional: true },
  { key: "waiting", label: "Records", numeric: true, width: "100px", cell: (row) => html`<b>${number(row.waiting)}</b>` },
  parts.EXCEPTIONS_COLUMN,
  NEXT_COLUMN,
];

function Overview() {
  const empty = (coverage) => html`<${parts.NoFailures} title="No record is waiting for a retry." coverage=${coverage}
    needed="each group's topics GROUP.TOPIC.retry-log">
    When a worker of Consume or Pull nacks a record, or a handler of an ottla.App fails, the record waits here
    with the later records of its key, and all other keys continue.
  <//>`;
  return html`<${Page} title="Retries" subtitle="Records that a worker failed to process and that will be retried. Choose a group to see its keys.">
    <${Loaded} result=${useLive("/retries")}>
      ${({ groups, coverage }) => html`<${parts.Coverage} coverage=${coverage} command="ottla retries list GROUP" />
        <${Card} flush>
          <${Table} label="Groups with retries" columns=${GROUP_COLUMNS} rows=${groups} rowKey=${(row) => row.group} sort="-waiting" empty=${empty(coverage)} />
        <//>`}
    <//>
  <//>`;
}

async function retryNow(group, selection) {
  const { changed } = await request("POST", path`/groups/${group}/retries/retry-now`, selection);
  toast(`The group will retry ${plural(changed, "record")} now, if a worker is running.`);
}

function GiveUp({ group, selection, subject, onClose }) {
  async function giveUp() {
    const { changed } = await request("POST", path`/groups/${group}/retries/give-up`, selection);
    toast(`The group will move ${plural(changed, "record")} to the dead letters, if a worker is running and still reads the topic.`);
  }
  return html`<${FormDialog} title="Give up ${subject}" submit="Give up" danger onSubmit=${giveUp} onClose=${onClose}>
    <p>If you give up on a record, it becomes a dead letter without further attempts. You can then edit and redrive it.</p>
  <//>`;
}

function Details({ group, chosen, actionsOf, onClose }) {
  const [topic, partition, offset] = chosen.split(":");
  const result = useRequest(path`/groups/${group}/retries/${topic}/${partition}/${offset}`, { everyMs: DETAILS_EVERY_MS });
  const factsOf = (row) => [
    ["Exception", html`<b>${row.exception}</b> ${row.message}`],
    ["Attempts", html`${row.attempts}${row.failed_ms && html`, the first failure <${Ago} ms=${row.failed_ms} />`}`],
    ["Next attempt", html`<${NextAttempt} ...${row} />`],
    ["Behind it", `${plural(row.behind, "later record")} of its key`],
    ["Read from", html`<${parts.Position} ...${row} />`],
  ];
  return html`<${Dialog} title="A retry of ${group}" wide onClose=${onClose}>
    <${Loaded} result=${result.error?.status === 404 ? { error: result.error } : result}>
      ${({ row, record }) => html`<div class="stack">
        <${Facts} items=${factsOf(row)} />${actionsOf && html`<div class="row">${actionsOf(row)}</div>`}<${RecordDetails} record=${record} />
      </div>`}
    <//>
  <//>`;
}

function columnsOf(actionsOf) {
  return [
    parts.keyColumn((row) => ({ record: nameOf(row) })),
    { key: "exception", label: "Exception", cell: (row) => html`<${parts.Cause} ...${row} />` },
    { key: "topic", label: "Partition", width: "12%", optional: true, cell: (row) => `${row.topic}-${row.partition}` },
    { key: "attempts", label: "Attempts", numeric: true, optional: true, width: "84px" },
    { key: "behind", label: "Behind it", hint: "Later records of the key that wait for it", numeric: true, optional: true, format: number, width: "84px" },
    NEXT_COLUMN,
    actionsOf && { key: "actions", width: "186px", optional: true, cell: (row) => html`<div class="row end">${actionsOf(row, "small")}</div>` },
  ].filter(Boolean);
}

function OfGroup({ group }) {
  const [{ record: chosen }, setQuery] = useQuery();
  const filter = parts.useFilter();
  const result = parts.useLatest(useLive(withQuery(path`/groups/${group}/retries`, filter)));
  const [givenUp, setGivenUp] = useState();
  const list = result.data;
  const may = useRights({ topic: list?.log_topics });
  const words = parts.describeFilter(filter);
  const closeDetails = () => setQuery({ record: "" });
  function askToGiveUp(selection, subject) {
    closeDetails();
    setGivenUp({ selection, subject });
  }
  const actionsOf = list?.log_topics.some((log) => parts.mayDecide(may, [log])) && ((row, size) => parts.mayDecide(may, [row.log_topic]) && html`
    <${ActionButton} class=${size ?? "primary"} action=${() => retryNow(group, positionOf(row)).then(closeDetails)}>Retry now<//>
    <button type="button" class=${size} onClick=${() => askToGiveUp(positionOf(row), `offset ${row.offset} of ${row.topic}-${row.partition}`)}>Give up</button>`);
  const which = list && parts.describeCount(list.matching, filter);
  // Records that fail while the user reads the count or the question are left out.
  const counted = list && { ...filter, failed_up_to_ms: list.last_failed_ms, at_most: list.matching };
  const actions = list?.matching > 0 && !list.coverage.skipped && parts.mayDecide(may, list.log_topics) && html`
    <button type="button" class="danger" disabled=${!result.isCurrent}
      onClick=${() => askToGiveUp(counted, plural(list.matching, "record") + words)}>Give up ${which}</button>
    <${ActionButton} class="primary" disabled=${!result.isCurrent} action=${() => retryNow(group, counted)}>Retry ${which} now<//>`;
  return html`<${parts.GroupFailuresPage} group=${group} kind="Retries" other=${{ label: "Group's dead letters", href: "/dead-letters" }} actions=${actions}>
    <${Loaded} result=${result}>
      ${({ rows, matching, coverage }) => html`<${parts.Filters} list=${list} />
        <${parts.Coverage} coverage=${coverage} command=${commandLine("ottla retries list {}", group)} />
        ${rows.some((each) => each.state === "outage") &&
        html`<${Notice} tone="critical" title="The workers are failing for many keys.">
          The group treats this as an outage: it tries one record at a time, and these attempts do not count
          towards the retry limit.
        <//>`}
        ${rows.length < matching && html`<p class="muted">These are the ${number(rows.length)} of ${number(matching)} keys that have waited longest.</p>`}
        <${Card} flush>
          <${Table} label="Retries" columns=${columnsOf(actionsOf)} rows=${rows} rowKey=${nameOf} fixed
            empty=${html`<${parts.NoFailures} title="No record${words} is waiting for a retry." coverage=${coverage} needed="the group's retry logs" />`} />
        <//>
        ${chosen && html`<${Details} key=${chosen} group=${group} chosen=${chosen} actionsOf=${actionsOf} onClose=${closeDetails} />`}`}
    <//>
    ${givenUp && html`<${GiveUp} group=${group} ...${givenUp} onClose=${() => setGivenUp()} />`}
  <//>`;
}

export default function Retries() {
  const [{ group }] = useQuery();
  return group ? html`<${OfGroup} key=${group} group=${group} />` : html`<${Overview} />`;
}
