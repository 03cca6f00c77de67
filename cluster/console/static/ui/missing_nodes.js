// Says that a view is incomplete.
import { Notice } from "./components.js";
import { html } from "./preact.js";

/** nodes: the ids of those that have not answered. Its child says what is missing. */
export function MissingNodes({ nodes, children }) {
  if (!nodes.length) return null;
  const subject = nodes.length === 1 ? `Node ${nodes[0]} is` : `Nodes ${nodes.join(", ")} are`;
  return html`<${Notice} tone="warning" title="${subject} not responding.">${children}<//>`;
}
