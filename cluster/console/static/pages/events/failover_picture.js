// Draws one failover: the steps of the cluster, and below them each partition, on one time axis.
import { clock, duration, number, plural, UNKNOWN } from "../../ui/format.js";
import { path } from "../../ui/location.js";
import { html, loadStyles, useState } from "../../ui/preact.js";

await loadStyles(import.meta.url);

const DRAWING_S = 1.2;
// The axis is at most this many times as long as the cluster's own steps, because producers may send nothing for seconds.
const AXIS_FACTOR = 3;
const FAULTS = { kill: "was killed", pause: "was paused", isolate: "was isolated", slow: "was slowed down" };
const TRIGGERS = { connection_lost: "died", silence: "fell silent", shutdown: "shut down", unknown: "was fenced" };

/** "Node 2 was killed" */
export function failoverTitle({ broker, lab_fault, trigger }) {
  return `Node ${broker} ${FAULTS[lab_fault] ?? TRIGGERS[trigger]}`;
}

/** Returns for how long a node that is back was away. */
export function backAfter({ back_after_ms }) {
  return back_after_ms === null ? "an unknown time" : duration(back_after_ms);
}

function detection({ trigger, broker, election, fencing_ms }) {
  const end = election ? election.began_ms : fencing_ms;
  if (trigger === "connection_lost") return { name: "Connection lost", note: `node ${broker} is detected as down`, end, kind: "detect" };
  return trigger === "silence" && { name: "Silence", note: `the others wait for node ${broker}`, end, kind: "detect" };
}

/** Returns the measured steps. Each begins where the one before it ends. */
function stepsOf(failover) {
  const { broker, election, trigger, moved, isr_shrinks } = failover;
  const fenced = trigger !== "shutdown";
  const steps = [
    detection(failover),
    election && { name: "Quorum election", note: `node ${election.leader} wins term ${election.term}`, end: election.elected_ms, kind: "vote" },
    election && { name: "Controller takes over", note: `it decides to fence node ${broker}`, end: failover.fencing_ms, kind: "vote" },
    {
      name: !moved ? (fenced ? "Fenced" : "Shutdown") : fenced ? "Fenced, leaders elected" : "Shutdown, leaders elected",
      note: moved ? `${plural(moved, "partition")} moved` : `node ${broker} leaves ${plural(isr_shrinks, "ISR")}`,
      end: failover.elected_ms ?? (fenced ? failover.fenced_ms : failover.began_ms),
      kind: "elect",
    },
    { name: "Wait for the next record", note: "depends on producers", end: failover.first_append_ms, kind: "append" },
    { name: "First ack", note: "the followers have the records", end: failover.first_ack_ms, kind: "ack" },
  ];
  let start = failover.began_ms;
  return steps
    .filter((step) => step && step.end != null)
    .map((step) => ({ ...step, start, end: (start = Math.max(start, step.end)) }));
}

/** Returns about five round times from 0 to at most `totalMs`. */
function ticksOf(totalMs) {
  const power = 10 ** Math.floor(Math.log10(Math.max(totalMs / 5, 1)));
  const step = [1, 2, 5, 10].map((each) => each * power).find((each) => totalMs / each <= 5);
  return Array.from({ length: Math.floor(totalMs / step) + 1 }, (_, index) => index * step);
}

/** Returns the time axis. It ends with the last step or ack, unless that would dwarf the cluster's own steps. */
function axisOf({ began_ms, elected_ms, fenced_ms }, steps, partitions) {
  const ends = [...steps.map((step) => step.end), ...partitions.map((each) => (each.is_busy && each.first_ack_ms) || each.elected_ms)];
  const clusterMs = Math.max(elected_ms ?? fenced_ms ?? began_ms, ...partitions.map((each) => each.elected_ms)) - began_ms;
  const totalMs = Math.max(Math.min(Math.max(...ends) - began_ms, AXIS_FACTOR * clusterMs), 1);
  return { beganMs: began_ms, totalMs, ticks: ticksOf(totalMs) };
}

/** Draws bars on the axis. An arrow shows that they continue beyond its end. */
function Track({ axis, bars }) {
  const isCut = bars.some((bar) => bar.end > axis.beganMs + axis.totalMs);
  const visible = bars.filter((bar) => bar.start <= axis.beganMs + axis.totalMs);
  const share = (ms) => Math.min(Math.max(ms / axis.totalMs, 0), 1);
  const style = ({ start, end }) => {
    const left = share(start - axis.beganMs);
    const width = share(end - axis.beganMs) - left;
    return { left: `${100 * left}%`, width: `${100 * width}%`, animationDelay: `${DRAWING_S * left}s`, animationDuration: `${DRAWING_S * width}s` };
  };
  const title = ({ name, start, end }) => `${name}: ${duration(end - start)}, until ${clock(end, { millis: true })}`;
  return html`<div class="track">
    ${axis.ticks.map((ms) => html`<i style=${{ left: `${100 * share(ms)}%` }} />`)}
    ${visible.map((bar) => html`<span key=${bar.name} class="bar ${bar.kind}" style=${style(bar)} title=${title(bar)} />`)}
    ${isCut && html`<span class="beyond" title="Ends after the time shown here" />`}
  </div>`;
}

function PartitionLane({ axis, each }) {
  const { topic, partition, leader, elected_ms, first_append_ms, first_ack_ms, is_busy, record_wait_ms } = each;
  const bars = [{ name: "Until the new leader", start: axis.beganMs, end: elected_ms, kind: "waiting" }];
  if (is_busy && first_append_ms) bars.push({ name: "Wait for the next record", start: elected_ms, end: first_append_ms, kind: "append" });
  if (is_busy && first_append_ms && first_ack_ms) bars.push({ name: "Until the first ack", start: first_append_ms, end: first_ack_ms, kind: "ack" });
  return html`<li class="lane partition">
    <span class="lane-name"><a href=${path`/topics/${topic}`}>${topic}-${partition}</a> <span class="muted">→ node ${leader}</span></span>
    <${Track} axis=${axis} bars=${bars} />
    <span class="lane-time ${record_wait_ms == null ? "muted" : ""}">${is_busy ? duration(record_wait_ms) : "idle"}</span>
  </li>`;
}

function Consequences({ failover }) {
  const { first_ack_ms, errors, leaderless, is_back, trigger, broker, cause, partitions, moved } = failover;
  const refused = Object.entries(errors).map(([code, count]) => `${number(count)} × ${code}`);
  const noAck = partitions.some((each) => each.is_busy) ? "No first acknowledgement was measured." : moved ? "No measured partition was receiving records." : "";
  return html`<p class="consequences muted">
    ${trigger === "unknown" && `No running node has seen when node ${broker} failed, so the picture begins when it was fenced. `}
    ${leaderless > 0 && html`<span class="toned critical">${plural(leaderless, "partition")} had no replica that could lead. </span>`}
    ${first_ack_ms == null && noAck}
    ${refused.length ? ` Nodes refused batches with retriable errors: ${refused.join(", ")}.` : ""}
    ${cause && ` The controller fenced node ${broker} because ${cause}.`}
    ${is_back ? ` The node was back after ${backAfter(failover)}.` : ` The node is not back yet.`}
  </p>`;
}

/** failover: with its partitions. rows: how many partitions to draw at first. */
export function FailoverPicture({ failover, rows }) {
  const [expanded, setExpanded] = useState();
  const { partitions, moved } = failover;
  const shown = expanded === failover.id ? partitions : partitions.slice(0, rows);
  const steps = stepsOf(failover);
  const axis = axisOf(failover, steps, shown);
  return html`<figure class="failover" key=${failover.id} aria-label="${failoverTitle(failover)}: the steps of the failover">
    <div class="lane axis" aria-hidden="true">
      <span />
      <div class="track">${axis.ticks.map((ms) => html`<span style=${{ left: `${(100 * ms) / axis.totalMs}%` }}>${ms ? duration(ms) : "0"}</span>`)}</div>
    </div>
    <ol aria-label="Steps">
      ${steps.map(
        (step, index) => html`<li class="lane" key=${step.name}>
          <span class="lane-name"><b>${step.name}</b> <span class="muted optional">${step.note}</span></span>
          <${Track} axis=${axis} bars=${[step]} />
          <span class="lane-time">${!index && failover.trigger === "unknown" ? UNKNOWN : duration(step.end - step.start)}</span>
        </li>`,
      )}
    </ol>
    ${shown.length > 0 &&
    html`<div class="lane lane-head">
        <span class="lane-name">${shown.length < failover.moved ? `${shown.length} of ${plural(failover.moved, "partition")}` : "Partitions"}</span>
        <span class="lane-time" title="From the election of the new leader to its first append">Wait</span>
      </div>
      <ul aria-label="Partitions">
        ${shown.map((each) => html`<${PartitionLane} key="${each.topic}-${each.partition}" axis=${axis} each=${each} />`)}
      </ul>`}
    ${shown.length < partitions.length &&
    html`<p><button type="button" class="small" onClick=${() => setExpanded(failover.id)}>
      Show all ${plural(partitions.length, partitions.length < moved ? "measured partition" : "partition")}
    </button></p>`}
    <${Consequences} failover=${failover} />
  </figure>`;
}
