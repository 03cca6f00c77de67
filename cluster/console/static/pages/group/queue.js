// The jobs of a group that uses Consume, Pull or handlers.
import { Card, Empty, Stat, Stats } from "../../ui/components.js";
import { atLeast, duration, number, UNKNOWN } from "../../ui/format.js";
import { recordUrl, withQuery } from "../../ui/location.js";
import { html } from "../../ui/preact.js";
import { Table } from "../../ui/table.js";

const text = (value) => (value ? html`<span title=${value}>${value}</span>` : UNKNOWN);
const JOB_COLUMNS = [
  { key: "partition", label: "Partition", cell: (job) => `${job.topic}-${job.partition}` },
  { key: "offset", label: "Offset", numeric: true, width: "100px", cell: (job) => html`<a href=${recordUrl(job.topic, job.partition, job.offset)}>${job.offset}</a>` },
  { key: "key", label: "Key", optional: true, cell: (job) => text(job.key) },
  { key: "delivery", label: "Delivery", numeric: true, optional: true, format: number, width: "90px" },
  { key: "principal", label: "User", optional: true, cell: (job) => text(job.principal) },
  { key: "host", label: "Host", optional: true, width: "150px", cell: (job) => text(job.host) },
  { key: "time_left_ms", label: "Time left", numeric: true, format: duration, width: "110px" },
];

export function QueueFigures({ group, summary: { queue, dead_letters, may_have_more_dead_letters, max_deliveries_per_second, max_in_progress } }) {
  const { ready, in_progress, retries, oldest_job_s } = queue;
  const link = (page, label) => html`<a href=${withQuery(page, { group })}>${label}</a>`;
  const count = (label, value, note, tone = "", isPartial = false) =>
    html`<${Stat} label=${label} value=${atLeast(number(value), isPartial)} tone=${value ? tone : ""} note=${value === null ? "unknown" : note} />`;
  return html`<${Stats}>
    ${count("Ready", ready, max_deliveries_per_second ? `limited to ${number(max_deliveries_per_second)} per second` : "jobs that wait for a worker")}
    ${count("In progress", in_progress, max_in_progress ? `limited to ${number(max_in_progress)}` : "jobs that workers have")}
    ${count("Retries", retries, link("/retries", "Show retries"), "warning")}
    ${count("Dead letters", dead_letters, link("/dead-letters", "Show dead letters"), "warning", may_have_more_dead_letters)}
    <${Stat} label="Oldest job" value=${oldest_job_s ? duration(oldest_job_s * 1000) : UNKNOWN}
      note=${oldest_job_s === null ? "unknown" : oldest_job_s ? "unfinished since it was published" : "all are finished"} />
  <//>`;
}

export function Jobs({ jobs, count }) {
  const empty = html`<${Empty} title=${count === null ? "The jobs in progress are unknown." : "No job is in progress."} />`;
  return html`<${Card} title="Jobs in progress" note=${count > jobs.length ? `The oldest ${jobs.length} of ${number(count)}.` : "Oldest first."} flush>
    <${Table} label="Jobs in progress" columns=${JOB_COLUMNS} rows=${jobs} rowKey=${(job) => `${job.topic}-${job.partition}-${job.offset}`} empty=${empty} />
  <//>`;
}
