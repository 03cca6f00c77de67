// The metadata quorum: its members, its elections, and the end of its log.
import { Ago, Badge, Card, Empty, Loaded, Notice, Page, Prose, Stat, Stats } from "../ui/components.js";
import { clock, duration, number, sentence, UNKNOWN } from "../ui/format.js";
import { now, useLive } from "../ui/live.js";
import { html, loadStyles } from "../ui/preact.js";
import { Table } from "../ui/table.js";

await loadStyles(import.meta.url);

const TERMS_DRAWN = 12;
const ROLES = { leader: ["accent", "Leader"], follower: ["neutral", "Follower"], candidate: ["warning", "Candidate"], "pre-candidate": ["warning", "Pre-candidate"] };

function Role({ role, is_voter }) {
  const [tone, text] = !role ? ["critical", "No answer"] : is_voter ? ROLES[role] : ["neutral", "Observer"];
  return html`<${Badge} tone=${tone}>${text}<//>`;
}

const MEMBERS = [
  { key: "node_id", label: "Node", cell: (row) => html`<b>Node ${row.node_id}</b>` },
  { key: "role", label: "Role", cell: (row) => html`<${Role} ...${row} />` },
  { key: "address", label: "Peer listener", optional: true, cell: (row) => html`<span class="mono">${row.address}</span>` },
  { key: "term", label: "Term", numeric: true, optional: true, format: number },
  { key: "last_index", label: "Last index", numeric: true, optional: true, format: number, hint: "The end of the node's own log" },
  { key: "match_index", label: "Match index", numeric: true, format: number, hint: "The last entry that the leader knows to be on this node" },
  { key: "lag", label: "Lag", numeric: true, format: number, hint: "Entries behind the leader" },
  { key: "contact_age_ms", label: "Last contact", numeric: true, format: (ms) => (ms == null ? UNKNOWN : `${duration(ms)} ago`) },
];

const ELECTIONS = [
  { key: "term", label: "Term", numeric: true, width: "60px" },
  { key: "leader", label: "Winner", width: "90px", format: (id) => `Node ${id}` },
  { key: "cause", label: "Cause", wrap: true, format: (cause) => (cause ? sentence(cause) : UNKNOWN) },
  { key: "took", label: "Took", numeric: true, cell: (row) => duration(row.began_ms && row.elected_ms - row.began_ms) },
  { key: "elected_ms", label: "When", numeric: true, optional: true, cell: (row) => html`<${Ago} ms=${row.elected_ms} />` },
];

const ENTRIES = [
  { key: "offset", label: "Offset", numeric: true, width: "80px", format: number },
  { key: "term", label: "Term", numeric: true, optional: true, width: "60px" },
  {
    key: "records",
    label: "Records",
    wrap: true,
    cell: ({ records, more }) => html`<div class="metadata-records">
      ${records.map(({ kind, text }) => html`<span class="muted">${kind}</span><span class="mono">${text}</span>`)}
      ${more > 0 && html`<span class="muted">and ${number(more)} more</span>`}
    </div>`,
  },
];

/** One lane for each voter, with a bar from each election that it has won until the next one, or until now. */
function Terms({ elections, members, leader }) {
  const terms = elections.slice(0, TERMS_DRAWN).toReversed();
  const [first, last] = [terms[0].elected_ms, Math.max(now(), terms.at(-1).elected_ms + 1)];
  const share = (ms) => (100 * (ms - first)) / (last - first);
  const nodes = [...new Set([...members.filter((each) => each.is_voter).map((each) => each.node_id), ...terms.map((each) => each.leader)])];
  const bar = (term, index) => {
    const end = terms[index + 1]?.elected_ms ?? last;
    const style = { left: `${share(term.elected_ms)}%`, width: `${share(end) - share(term.elected_ms)}%` };
    const isCurrent = index === terms.length - 1 && term.leader === leader;
    return html`<span class=${isCurrent ? "current" : ""} style=${style} title="Term ${term.term}, from ${clock(term.elected_ms)}">${term.term}</span>`;
  };
  return html`<div class="terms" role="img" aria-label="The leader of each term over time; the table below has the same data">
    ${nodes.map((id) => html`<span>Node ${id}</span><div>${terms.map((term, index) => term.leader === id && bar(term, index))}</div>`)}
    <span /><p class="hint"><span>${clock(first)}</span><span>now</span></p>
  </div>`;
}

function Summary({ term, leader, commit_index, members, elections }) {
  const voters = members.filter((each) => each.is_voter);
  const [answering, majority] = [voters.filter((each) => each.role).length, Math.floor(voters.length / 2) + 1];
  const won = elections.find((each) => each.term === term);
  return html`<${Stats}>
    <${Stat} label="Leader" value=${leader == null ? "None" : `Node ${leader}`} tone=${leader == null ? "critical" : undefined}
      note=${leader == null ? "the metadata cannot change" : "also the active controller"} />
    <${Stat} label="Term" value=${number(term)} note=${won && html`began <${Ago} ms=${won.elected_ms} />`} />
    <${Stat} label="Reachable voters" value="${answering} of ${voters.length}" note="a majority is ${majority}"
      tone=${answering < majority ? "critical" : answering < voters.length ? "warning" : undefined} />
    <${Stat} label="Commit index" value=${number(commit_index)} note="of the metadata log" />
  <//>`;
}

export default function Quorum() {
  const [quorum, log] = [useLive("/quorum"), useLive("/quorum/log")];
  return html`<${Page} title="Quorum" subtitle="The voters replicate the cluster's metadata with Raft, and their leader is the controller.">
    <${Loaded} result=${quorum}>
      ${(data) => html`
        ${data.problem && html`<${Notice} tone="critical" title="The quorum has no confirmed leader."><${Prose} text=${data.problem} /><//>`}
        <${Summary} ...${data} />
        <${Card} title="Members" flush>
          <${Table} label="Members" columns=${MEMBERS} rows=${data.members} rowKey=${(row) => row.node_id} rowTone=${(row) => !row.role && "critical"} />
        <//>
        <${Card} title="Elections" note="Each bar is a term, drawn until the next election." flush>
          ${data.elections.length > 0 && html`<${Terms} ...${data} />`}
          <${Table} label="Elections" columns=${ELECTIONS} rows=${data.elections.slice(0, TERMS_DRAWN)} rowKey=${(row) => row.term}
            empty=${html`<${Empty} title="No reachable node has a record of an election." />`} />
        <//>
        <${Card} title="Metadata log" note="The latest entries that this node has applied." flush>
          <${Loaded} result=${log}>
            ${({ entries }) => html`<${Table} label="Metadata log" columns=${ENTRIES} rows=${entries} rowKey=${(row) => row.offset}
              empty=${html`<${Empty} title="There is no entry after the last snapshot." />`} />`}
          <//>
        <//>`}
    <//>
  <//>`;
}
