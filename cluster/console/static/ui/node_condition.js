// Shows whether a node serves.
import { Badge } from "./components.js";
import { connection } from "./live.js";
import { html, useStore } from "./preact.js";

const TONES = { serving: "ok", stopping: "warning", fenced: "warning", unreachable: "critical" };

/** Whether a node with this condition answers clients. */
export const serves = (condition) => condition === "serving" || condition === "stopping";

/** Returns the tone and the name of a condition from the API. It is unknown while the page has no node. */
export function useCondition(condition) {
  return useStore(connection).lostAt ? ["neutral", "unknown"] : [TONES[condition], condition];
}

export function Condition({ condition }) {
  const [tone, name] = useCondition(condition);
  return html`<${Badge} tone=${tone}>${name}<//>`;
}
