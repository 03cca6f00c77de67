// The dialogs that pause, resume and purge a group while its workers run.
import { request } from "../../ui/api.js";
import { Field, Notice } from "../../ui/components.js";
import { FormDialog, toast } from "../../ui/dialog.js";
import { plural } from "../../ui/format.js";
import { path, withQuery } from "../../ui/location.js";
import { html, useState } from "../../ui/preact.js";

const LENGTHS = [[600, "10 minutes"], [1800, "30 minutes"], [7200, "2 hours"], [86_400, "1 day"]];
const count = (value, one, many) => (value === null ? `an unknown number of ${many}` : plural(value, one, many));

export function PauseGroup({ group, onClose }) {
  async function pause({ duration_s }) {
    await request("POST", path`/groups/${group}/pause`, { duration_s: duration_s ? Number(duration_s) : null });
    toast(`Group ${group} is paused.`);
  }
  return html`<${FormDialog} title="Pause ${group}" submit="Pause the group" onSubmit=${pause} onClose=${onClose}>
    <p>Its workers get no further jobs. Jobs in progress can finish, and no job uses up a delivery.</p>
    <${Field} label="Length" name="duration_s" as="select">
      <option value="">Until it is resumed</option>
      ${LENGTHS.map(([seconds, label]) => html`<option value=${seconds}>${label}</option>`)}
    <//>
  <//>`;
}

export function ResumeGroup({ group, onClose }) {
  async function resume() {
    await request("DELETE", path`/groups/${group}/pause`);
    toast(`Group ${group} is resumed.`);
  }
  return html`<${FormDialog} title="Resume ${group}" submit="Resume the group" onSubmit=${resume} onClose=${onClose}>
    <p>Its workers get jobs again.</p>
  <//>`;
}

/** It names the topics, because the group may have others that the user may not see. */
function ScheduledLeft({ byTopic }) {
  if (byTopic === null) return html`<p>An unknown number of scheduled records is left. They become jobs when they are due.</p>`;
  const topics = Object.keys(byTopic).filter((topic) => byTopic[topic] > 0);
  if (!topics.length) return Object.keys(byTopic).length > 0 && html`<p>No scheduled record waits for ${Object.keys(byTopic).join(", ")}.</p>`;
  const left = topics.map((topic) => `${plural(byTopic[topic], "scheduled record")} for ${topic}`);
  return html`<p>This leaves ${left.join(", ")}. Scheduled records become jobs when they are due.</p>`;
}

/** Counts the jobs first, and then purges none that was published after that count. */
export function PurgeGroup({ group, diagnosis: { positions }, onClose }) {
  const [counted, setCounted] = useState();
  async function submit({ topic }) {
    if (!counted) {
      setCounted(await request("GET", withQuery(path`/groups/${group}/purge-plan`, { topic })));
      return false;
    }
    await request("POST", path`/groups/${group}/purge`, { plan: counted.plan });
    toast(`Group ${group} was purged.`);
  }
  return html`<${FormDialog} title="Purge ${group}" submit=${counted ? "Purge the jobs" : "Count the jobs"} danger=${!!counted}
    onSubmit=${submit} onClose=${onClose}>
    <p>This finishes the waiting jobs and retries without running them. The records stay in the topic for other groups,
      and dead letters stay, too.</p>
    <div onInput=${() => setCounted()}>
      <${Field} label="Topic" name="topic" as="select">
        <option value="">All topics</option>
        ${[...new Set(positions.map((each) => each.topic))].map((each) => html`<option key=${each}>${each}</option>`)}
      <//>
    </div>
    ${counted &&
    html`<${Notice} tone="warning">This finishes ${count(counted.ready, "ready job", "ready jobs")} and ${count(counted.retries, "waiting retry", "waiting retries")},
      and does not retry ${count(counted.in_progress, "job in progress", "jobs in progress")}. Newer jobs are not touched.<//>
      <${ScheduledLeft} byTopic=${counted.scheduled} />`}
  <//>`;
}
