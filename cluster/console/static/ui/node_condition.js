// Shows whether a node serves.
import { Badge } from "./components.js";
import { html } from "./preact.js";

const TONES = { serving: "ok", stopping: "warning", fenced: "warning", unreachable: "critical" };

/** condition: as in the responses of /overview and /brokers. */
export function Condition({ condition }) {
  return html`<${Badge} tone=${TONES[condition]}>${condition}<//>`;
}
