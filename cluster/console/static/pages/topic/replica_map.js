// A heat map with a cell for each node and partition.
import { number } from "../../ui/format.js";
import { Condition, serves } from "../../ui/node_condition.js";
import { html, useMemo, useState } from "../../ui/preact.js";

const ROLES = { leader: "Leader", follower: "In-sync follower", behind: "Out of sync", adding: "Being added", offline: "No leader" };
const NUMBERED_MAX = 24;
const CELL_PX = 44;

function roleOf(partition, broker, isDown) {
  if (!partition.replicas.some((each) => each.node_id === broker)) return "none";
  if (partition.leader < 0) return "offline";
  // Without a controller, the metadata keeps a dead node as a leader and in the ISR.
  if (isDown) return partition.leader === broker ? "offline" : "behind";
  if (partition.leader === broker) return "leader";
  if (partition.isr.includes(broker)) return "follower";
  return partition.adding.includes(broker) ? "adding" : "behind";
}

/** Returns one SVG path for each role, so that a thousand partitions need only a few elements. */
function draw(partitions, broker, columns, isDown) {
  const [paths, counts] = [{}, {}];
  const height = partitions.length > columns ? 0.84 : 1;
  partitions.forEach((each, index) => {
    const role = roleOf(each, broker, isDown);
    // A replica that is not in sync also differs by its shape.
    const tall = role === "behind" || role === "adding" ? height / 2 : height;
    const top = Math.floor(index / columns) + height - tall;
    paths[role] = `${paths[role] ?? ""}M${index % columns} ${top}h.88v${tall}h-.88z`;
    counts[role] = (counts[role] ?? 0) + 1;
  });
  return { broker, paths, counts };
}

function describe({ leader = 0, follower = 0, behind = 0, adding = 0, offline = 0 }) {
  const problems = [behind && `${number(behind)} out of sync`, adding && `${number(adding)} being added`, offline && `${number(offline)} offline`];
  return [`leads ${number(leader)}`, `follows ${number(follower)}`, ...problems].filter(Boolean).join(" · ");
}

/** onChoose: gets the number of a partition that was clicked. */
export function ReplicaMap({ partitions, brokers, conditions, onChoose }) {
  const [pointed, setPointed] = useState();
  const columns = Math.min(partitions.length, partitions.length > 2000 ? 200 : 100);
  const lines = Math.ceil(partitions.length / columns);
  const rows = useMemo(() => {
    const all = new Set([...brokers, ...partitions.flatMap((each) => each.replicas.map((one) => one.node_id))]);
    return [...all].sort((a, b) => a - b).map((broker) => draw(partitions, broker, columns, !serves(conditions[broker])));
  }, [partitions, brokers, conditions]);
  function indexAt({ currentTarget, clientX, clientY }) {
    const { left, top, width, height } = currentTarget.getBoundingClientRect();
    return Math.floor(((clientY - top) / height) * lines) * columns + Math.floor(((clientX - left) / width) * columns);
  }
  const choose = (event) => partitions[indexAt(event)] && onChoose(indexAt(event));
  const shown = partitions[pointed];
  const roles = Object.keys(ROLES).filter((role, index) => index < 3 || rows.some((each) => each.counts[role]));
  return html`<div class="replica-map"><div class="map-grid" style=${{ "--map-width": `${columns * CELL_PX}px` }}>
    ${partitions.length <= NUMBERED_MAX &&
    html`<span class="hint">Partition</span>
      <div class="map-numbers hint">${partitions.map((each) => html`<span>${each.partition}</span>`)}</div>
      <span class="optional" />`}
    ${rows.map(
      ({ broker, paths, counts }) => html`<span class="nowrap">Node ${broker}${" "}
          ${conditions[broker] && conditions[broker] !== "serving" && html`<${Condition} condition=${conditions[broker]} />`}</span>
        <svg viewBox="0 0 ${columns} ${lines}" preserveAspectRatio="none" height=${lines > 1 ? lines * 7 : 22} role="img"
          aria-label="Node ${broker} ${describe(counts)}" onClick=${choose}
          onPointerMove=${(event) => setPointed(indexAt(event))} onPointerLeave=${() => setPointed()}>
          ${Object.entries(paths).map(([role, d]) => html`<path key=${role} class=${role} d=${d} />`)}
        </svg>
        <span class="hint nowrap optional">${describe(counts)}</span>`,
    )}
    </div>
    <div class="legend">
      ${roles.map((role) => html`<span><b class="swatch ${role}" />${ROLES[role]}</span>`)}
      ${shown && html`<b>Partition ${shown.partition}: ${shown.leader < 0 ? "no leader" : `node ${shown.leader} leads`}, ISR ${shown.isr.join(", ")}</b>`}
    </div>
  </div>`;
}
