// Shows whether a node serves.
import { Badge } from "./components.js";
import { connection } from "./live.js";
import { html, useStore } from "./preact.js";

const TONES = { serving: "ok", stopping: "warning", fenced: "warning", unreachable: "critical" };

/** condition: as in the responses of /overview and /brokers. */
export function Condition({ condition }) {
  if (useStore(connection).lostAt) return html`<${Badge}>unknown<//>`;
  return html`<${Badge} tone=${TONES[condition]}>${condition}<//>`;
}
