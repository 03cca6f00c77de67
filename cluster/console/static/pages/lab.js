// The lab: break a node while a load runs, and watch the failover.
import { request } from "../ui/api.js";
import { Chart } from "../ui/chart.js";
import { Ago, Badge, Card, Choice, Empty, Loaded, Page, Stat, ToneIcon } from "../ui/components.js";
import { ActionButton } from "../ui/dialog.js";
import { duration, number, plural } from "../ui/format.js";
import { now, useLive } from "../ui/live.js";
import { useQuery, withQuery } from "../ui/location.js";
import { useCondition } from "../ui/node_condition.js";
import { html, loadStyles, useEffect, useStore } from "../ui/preact.js";
import { useRights, useSession } from "../ui/session.js";
import { FailoverPicture, failoverTitle } from "./events/failover_picture.js";
import { applyFault, continuePlan, DEFAULT_RATE, load, pending, startLoad, stopLoad } from "./events/lab_actions.js";

await loadStyles(import.meta.url);

const LOAD_TOPIC = "ottla-lab";
const CHART_MS = 30_000;
const DOTS_MAX = 36;
const RATES = [DEFAULT_RATE, 1000, 5000];
const FAULTS = {
  kill: { button: "Kill", state: "Killed", hint: "Kill the process immediately. It restarts after a few seconds." },
  pause: { button: "Pause", state: "Paused", hint: "Freeze the process for 5 s, with SIGSTOP." },
  isolate: { button: "Isolate", state: "Isolated", hint: "Cut the node off from the other nodes for 8 s. Clients still reach it." },
  slow: { button: "Slow down", state: "Slow", hint: "Delay everything that the node sends to other nodes by 100 ms, for 15 s." },
};

/** Returns the tone and the text for the state of a node: its fault, or else its condition. */
function useNodeState({ fault, until_ms, condition, in_sync, replicas }) {
  const [conditionTone, name] = useCondition(condition);
  const tone = fault === "slow" ? "warning" : "critical";
  if (fault && until_ms > now() + 500) return [tone, html`${FAULTS[fault].state}, ${fault === "kill" ? "starts" : "ends"} <${Ago} ms=${until_ms} />`];
  if (fault) return [tone, fault === "kill" ? "Killed, starting again" : FAULTS[fault].state];
  if (name === "serving" && in_sync < replicas) return ["warning", "Catching up"];
  return [conditionTone, name[0].toUpperCase() + name.slice(1)];
}

/** A square for each replica of a node, or for each group of replicas if there are many. */
function Replicas({ leads, in_sync, replicas }) {
  const size = Math.ceil(replicas / DOTS_MAX) || 1;
  const kind = (first) => (first < leads ? "leads" : first < in_sync ? "follows" : "behind");
  return html`<div class="replicas" aria-hidden="true">
      ${Array.from({ length: Math.ceil(replicas / size) }, (_, index) => html`<i class=${kind(index * size)} />`)}
    </div>
    ${leads === null
      ? html`<p class="hint">Serves none of its ${plural(replicas, "partition")}</p>`
      : html`<p class="hint">Leads <b>${number(leads)}</b> of ${plural(replicas, "partition")}, in sync for ${number(in_sync)}</p>`}`;
}

function NodeCard({ node, isLeader, mayAct }) {
  const { node_id, fault, faults, role } = node;
  const next = useStore(pending);
  const servesPage = useSession().node_id === node_id;
  const present = useNodeState(node);
  const [tone, state] = next?.node_id === node_id ? ["accent", `${FAULTS[next.fault].button} in a moment…`] : present;
  const button = ([name, { button: label, hint }]) => html`<${ActionButton} class="small" title=${hint} aria-label="${label} node ${node_id}"
    disabled=${Boolean(next || fault) || !faults.includes(name)} action=${() => applyFault({ node_id, fault: name })}>${label}<//>`;
  return html`<section class="card lab-node ${tone}" aria-label="Node ${node_id}">
    <div class="row">
      <h2>Node ${node_id}</h2>
      ${isLeader && html`<${Badge} tone="accent">Quorum leader<//>`}
      ${servesPage && html`<${Badge}>Serves this page<//>`}
    </div>
    <p class="lab-state"><${ToneIcon} tone=${tone} /><span>${state}${role && !faults.length && " (without lab.enable)"}</span></p>
    <${Replicas} ...${node} />
    ${mayAct &&
    html`<div class="row lab-buttons">
      ${role && ["isolate", "slow"].includes(fault)
        ? html`<${ActionButton} class="small primary" aria-label="Heal node ${node_id}" action=${() => request("DELETE", `/lab/faults/${node_id}`)}>Heal<//>`
        : Object.entries(FAULTS).map(button)}
    </div>`}
  </section>`;
}

function LoadFigures({ samples, marks }) {
  const last = samples.at(-1);
  const times = samples.map((each) => each.time_ms);
  const values = (name) => samples.map((each) => each[name]);
  const first = Math.max(times[0], last.time_ms - CHART_MS);
  const chart = { times, marks, height: 112, range: [first, Math.max(last.time_ms, first + CHART_MS / 3)] };
  const latencies = [{ label: "Slowest ack", values: values("latency_max_ms") }, { label: "Median", values: values("latency_median_ms") }];
  return html`<div class="lab-load">
    <dl>
      <${Stat} label="Acknowledged" value=${number(last.acknowledged)} note="${number(last.failed)} failed, ${number(last.waiting)} waiting" />
      <${Stat} label="Longest gap" value=${duration(last.longest_gap_ms)} />
    </dl>
    <${Chart} label="Acknowledgements per second" series=${[{ label: "Acks per second", values: values("acks_per_s") }]} ...${chart} />
    <${Chart} label="Time until the acknowledgement" series=${latencies} format=${duration} floor=${10} ...${chart} />
  </div>`;
}

/** Returns whether the user has the rights on the load's topic; undefined until that is known. */
function useLoadRights() {
  const may = useRights({ topic: LOAD_TOPIC });
  const topics = useLive(may("Produce") && !may("CreateTopics") ? "/topics" : null).data?.topics;
  return may("Produce") && (may("CreateTopics") || topics?.some((each) => each.name === LOAD_TOPIC));
}

function LoadCard({ chosen, onChoose, marks, mayAct, mayLoad }) {
  const { rate, samples } = useStore(load);
  const choose = (each) => {
    onChoose(each);
    if (rate) startLoad(each);
  };
  const actions = html`<${Choice} label="Records per second" options=${RATES.map((each) => [each, `${number(each)}/s`])} value=${rate ?? chosen} onChange=${choose} />
    <button type="button" onClick=${() => (rate ? stopLoad() : startLoad(chosen))}>${rate ? "Stop the load" : "Start the load"}</button>`;
  const note = html`A producer writes to <code>${LOAD_TOPIC}</code> with acks=all, for at most ten minutes.`;
  const idle = mayAct === false || mayLoad === false
    ? `The load needs ALTER on the cluster, WRITE on ${LOAD_TOPIC}, and CREATE while that topic does not exist.`
    : "Start the load to see how a fault affects a client.";
  return html`<${Card} title="Load" note=${note} actions=${mayAct && mayLoad && actions}>
    ${samples.length
      ? html`<${LoadFigures} samples=${samples} marks=${marks} />`
      : html`<p class="lab-load waiting muted" role="status">${rate ? "The producer is starting…" : idle}</p>`}
  <//>`;
}

function LatestFailover({ failover }) {
  if (!failover) {
    return html`<${Card}><${Empty} title="The failover appears here.">Kill, pause or isolate a node. The other nodes measure each step.<//><//>`;
  }
  const afterMs = failover.new_leaders_after_ms;
  const title = html`${failoverTitle(failover)}${afterMs != null && html`: new leaders after <span class="toned accent">${duration(afterMs)}</span>`}`;
  const actions = html`<span class="muted"><${Ago} ms=${failover.began_ms} /></span>
    <a class="button small" href=${withQuery("/failovers", { id: failover.id })}>Details</a>`;
  return html`<div class="lab-failover"><${Card} title=${title} actions=${actions}><${FailoverPicture} failover=${failover} rows=${4} /><//></div>`;
}

export default function Lab() {
  const [query, setQuery] = useQuery();
  const [lab, failovers] = [useLive("/lab"), useLive("/failovers?limit=5").data];
  const mayAct = useRights()("/api/v1/lab");
  const mayLoad = useLoadRights();
  const next = useStore(pending);
  const rate = RATES.includes(Number(query.rate)) ? Number(query.rate) : DEFAULT_RATE;
  useEffect(() => {
    if (!query.plan) return;
    setQuery({ plan: "" });
    continuePlan(query.plan);
  }, []);
  // An isolated node may still regard itself as the leader.
  const leaders = lab.data?.nodes.filter((each) => each.role === "leader") ?? [];
  const leader = leaders.find((each) => !each.fault) ?? leaders[0];
  const canKill = leader?.faults.includes("kill") && !leader.fault && !next && mayLoad !== undefined;
  const killLeader = () => applyFault({ node_id: leader.node_id, fault: "kill" }, load.value.rate ?? (mayLoad ? rate : null));
  const action = html`<${ActionButton} class="primary danger" disabled=${!canKill} action=${killLeader}>Kill the leader<//>`;
  const marks = failovers?.failovers.map((each) => ({ ms: each.began_ms })) ?? [];
  return html`<${Page} title="Lab" subtitle="Break a node and watch the others take over. Every fault ends automatically." actions=${mayAct && action}>
    <${Loaded} result=${lab}>
      ${({ nodes }) => html`<div class="columns narrow">
          ${nodes.map((node) => html`<${NodeCard} key=${node.node_id} node=${node} isLeader=${node === leader} mayAct=${mayAct} />`)}
        </div>
        <${LoadCard} chosen=${rate} onChoose=${(each) => setQuery({ rate: each })} marks=${marks} mayAct=${mayAct} mayLoad=${mayLoad} />
        <${LatestFailover} failover=${failovers?.selected} />`}
    <//>
  <//>`;
}
