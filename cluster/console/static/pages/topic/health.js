// The health of a topic, from its summary.
import { Badge } from "../../ui/components.js";
import { number } from "../../ui/format.js";
import { connection } from "../../ui/live.js";
import { html, useStore } from "../../ui/preact.js";

/** Returns the tone of a topic that needs attention, or "". */
export function topicTone({ offline, under_replicated, reassigning }) {
  return offline ? "critical" : under_replicated ? "warning" : reassigning ? "accent" : "";
}

export function TopicHealth({ summary }) {
  const tone = topicTone(summary);
  const isLost = useStore(connection).lostAt > 0;
  // Without a controller, nobody marks a partition as offline, so anything milder may understate its state.
  if (summary.is_outdated && tone !== "critical") return html`<span class="muted">Unknown</span>`;
  if (!tone) return html`<span class="muted">${isLost ? "Unknown" : "In sync"}</span>`;
  const [count, state] = {
    critical: [summary.offline, "without leader"],
    warning: [summary.under_replicated, "under-replicated"],
    accent: [summary.reassigning, "moving"],
  }[tone];
  return html`<${Badge} tone=${tone} title="Partitions">${number(count)} ${state}<//>`;
}
