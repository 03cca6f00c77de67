// The figures of a node that several pages show.
import { Badge, Meter } from "./components.js";
import { percent, UNKNOWN } from "./format.js";
import { html } from "./preact.js";

const TONES = { serving: "ok", stopping: "warning", fenced: "warning", unreachable: "critical" };
const NEARLY_FULL = 0.9;

/** Whether a node serves. */
export function Condition({ condition }) {
  return html`<${Badge} tone=${TONES[condition]}>${condition}<//>`;
}

/** A bar and a percentage for a share between 0 and 1. */
export function Share({ value, label, title }) {
  if (value == null) return UNKNOWN;
  return html`<span class="share" title=${title}>
    <${Meter} value=${value} label=${label} tone=${value > NEARLY_FULL ? "warning" : "accent"} /><span>${percent(value)}</span>
  </span>`;
}
