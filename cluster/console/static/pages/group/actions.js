// The dialogs that reset and delete the offsets of a group, and delete it.
import { request, useRequest } from "../../ui/api.js";
import { changePartitions } from "../../ui/changes.js";
import { Field, Notice } from "../../ui/components.js";
import { FormDialog, toast } from "../../ui/dialog.js";
import { number, parseDateTime, plural, zone } from "../../ui/format.js";
import { navigate, path, withQuery } from "../../ui/location.js";
import { html, useState } from "../../ui/preact.js";
import { Table } from "../../ui/table.js";

const topicsOf = (positions) => [...new Set(positions.map((each) => each.topic))];

function effectOnJobs({ skipped, repeated, retries }) {
  const upTo = retries === null ? "up to " : "";
  const remain = retries === null ? "retries remain, if there are any" : plural(retries, "retry remains", "retries remain");
  return `skips ${upTo}${plural(skipped, "unfinished job")}, repeats ${upTo}${plural(repeated, "finished job")}; ${remain}`;
}

function effect({ before, offset, ...jobs }) {
  if (before === null) return "first offset";
  if (jobs.skipped !== null) return effectOnJobs(jobs);
  if (before === offset) return "no change";
  return offset > before ? `skips ${number(offset - before)}` : `reads ${number(before - offset)} again`;
}

const PLAN_COLUMNS = [
  { key: "partition", label: "Partition", cell: (row) => `${row.topic}-${row.partition}` },
  { key: "before", label: "Old offset", numeric: true, format: number },
  { key: "offset", label: "New offset", numeric: true, cell: (row) => html`<b>${number(row.offset)}</b>` },
  { key: "effect", label: "Effect", wrap: true, cell: (row) => html`${effect(row)} <span class="muted">${row.note && `(${row.note})`}</span>` },
];

function HasMembers({ members }) {
  if (!members.length) return null;
  return html`<${Notice} tone="warning">The group has ${plural(members.length, "member")}. Stop all members before you make this change.<//>`;
}

function ResetGoal({ positions }) {
  const [{ to, topic }, setGoal] = useState({ to: "earliest", topic: "" });
  // A group without offsets and members names no topic.
  const hasOffsets = positions.some((each) => each.committed_offset !== null);
  const others = useRequest(hasOffsets ? null : "/topics").data?.topics.map((each) => ({ topic: each.name })) ?? [];
  return html`<div class="fields">
    <${Field} label="Topic" name="topic" as="select" required=${!hasOffsets} value=${topic} onChange=${(event) => setGoal({ to, topic: event.target.value })}>
      <option value="">${hasOffsets ? "All topics" : "Choose a topic"}</option>
      ${topicsOf([...positions, ...others]).map((each) => html`<option key=${each}>${each}</option>`)}
    <//>
    <${Field} label="Partition" name="partition" type="number" min="0" placeholder="All" disabled=${!topic} />
    <${Field} label="Continue at" name="to" as="select" onChange=${(event) => setGoal({ topic, to: event.target.value })}>
      <option value="earliest">The first record</option>
      <option value="latest">The end</option>
      <option value="time">A time</option>
      <option value="offset">An offset</option>
      <option value="shift">A relative offset</option>
    <//>
    ${to === "time" && html`<${Field} label="Time (${zone.value === "utc" ? "UTC" : "local"})" name="time" type="datetime-local" step="1" required />`}
    ${to === "offset" && html`<${Field} label="Offset" name="value" type="number" min="0" required />`}
    ${to === "shift" && html`<${Field} label="Records" name="value" type="number" required placeholder="-100 goes back" />`}
  </div>`;
}

/** Shows the result of a dry run first, and then commits exactly these offsets. */
export function ResetOffsets({ group, diagnosis: { members, positions, protocol }, onClose }) {
  const [offsets, setOffsets] = useState();
  async function submit({ time, ...goal }) {
    if (!offsets) {
      const query = time ? { ...goal, value: parseDateTime(time) } : goal;
      setOffsets((await request("GET", withQuery(path`/groups/${group}/reset-plan`, query))).offsets);
      return false;
    }
    const count = await changePartitions("POST", path`/groups/${group}/offsets`, { offsets });
    toast(`The offsets of ${plural(count, "partition")} were reset.`);
  }
  return html`<${FormDialog} title="Reset the offsets of ${group}" wide submit=${offsets ? "Reset the offsets" : "Dry run"} danger=${!!offsets}
    disabled=${offsets && members.length > 0} onSubmit=${submit} onClose=${onClose}>
    <div onInput=${() => setOffsets()}><${ResetGoal} positions=${positions} /></div>
    ${offsets &&
    html`<p class="muted">This is a dry run: no offset has changed yet.</p>
      <${Table} label="Plan" columns=${PLAN_COLUMNS} rows=${offsets} rowKey=${(row) => `${row.topic}:${row.partition}`} />`}
    ${protocol === "share" && html`<p>A share group delivers all records from the new offsets onwards, including those that were already acknowledged.</p>`}
    <${HasMembers} members=${members} />
  <//>`;
}

export function DeleteOffsets({ group, diagnosis: { members, positions, protocol }, onClose }) {
  async function remove({ topic }) {
    await changePartitions("DELETE", path`/groups/${group}/offsets/${topic}`);
    toast(`The offsets in ${topic} were deleted.`);
  }
  return html`<${FormDialog} title="Delete offsets of ${group}" submit="Delete the offsets" danger onSubmit=${remove} onClose=${onClose}>
    <p>The group forgets its position in a topic that no member reads. A later consumer starts where its <code>${protocol === "share" && "share."}auto.offset.reset</code> says.</p>
    ${protocol === "share" && html`<${HasMembers} members=${members} />`}
    <${Field} label="Topic" name="topic" as="select" required>
      <option value="">Choose a topic</option>
      ${topicsOf(positions).map((each) => html`<option>${each}</option>`)}
    <//>
  <//>`;
}

export function DeleteGroup({ group, diagnosis: { members }, onClose }) {
  async function remove() {
    await request("DELETE", path`/groups/${group}`);
    toast(`Group ${group} was deleted.`);
    navigate("/groups");
  }
  return html`<${FormDialog} title="Delete ${group}" submit="Delete the group" danger confirmName=${group} disabled=${members.length > 0}
    onSubmit=${remove} onClose=${onClose}>
    <p>This permanently deletes the group, its committed offsets and any retry logs without pending records.
      Its dead letters are kept.</p>
    <${HasMembers} members=${members} />
  <//>`;
}
