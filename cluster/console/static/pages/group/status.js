// The status of a group in one word, from its summary.
import { Badge } from "../../ui/components.js";
import { html } from "../../ui/preact.js";

const BEHIND_MS = 60_000;
/** The first that applies counts, so the most serious is first. */
const STATUSES = [
  ["Stuck", "critical", (group) => group.stuck],
  ["Paused", "warning", (group) => !!group.pause],
  ["Handlers failing", "critical", (group) => group.is_outage && group.members > 0],
  ["No members", "warning", (group) => !group.members && (group.lag > 0 || group.retries > 0 || group.queue?.ready > 0)],
  ["Open transaction", "warning", (group) => group.waits_for_transaction],
  ["Falling behind", "warning", (group) => group.trend === "rising" && group.lag > 0],
  ["Rebalancing", "accent", (group) => group.members > 0 && group.state !== "Stable"],
  ["Catching up", "accent", (group) => group.trend === "falling" && group.lag > 0],
  ["Behind", "warning", (group) => behindMs(group) > BEHIND_MS && group.queue?.ready !== 0],
  ["Lag unknown", "neutral", (group) => group.unknown_lags > 0 || (group.members > 0 && group.lag === null)],
  ["Reading", "ok", (group) => group.members > 0],
  ["Idle", "neutral", () => true],
];

/** Returns `{label, tone, rank}`; rank 0 is the most serious. */
export function statusOf(summary) {
  const rank = STATUSES.findIndex(([, , applies]) => applies(summary));
  return { label: STATUSES[rank][0], tone: STATUSES[rank][1], rank };
}

export function GroupStatus({ summary }) {
  const { label, tone } = statusOf(summary);
  return html`<${Badge} tone=${tone} title="Kafka's state: ${summary.state}">${label}<//>`;
}

/** Returns the milliseconds by which a group or a partition is behind, or null. */
export function behindMs({ lag, lag_s }) {
  return lag && lag_s != null ? lag_s * 1000 : null;
}
