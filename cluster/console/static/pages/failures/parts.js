// What the pages of retries and of dead letters have in common.
import { Empty, Notice, Page, Prose, Search } from "../../ui/components.js";
import { number, plural, sentence } from "../../ui/format.js";
import { currentUrl, path, recordUrl, useQuery, withQuery } from "../../ui/location.js";
import { html, useEffect, useState } from "../../ui/preact.js";
import { visible } from "../../ui/record.js";
import { useRights } from "../../ui/session.js";

const TYPING_MS = 250;
const FIRST_PAGE = { start: "" };

/** Returns how many of `total` records the counts leave out: the node sends only the most frequent exceptions. */
const othersOf = (counts, total) => counts.reduce((rest, { count }) => rest - count, total);

/** Returns the address of this page with other parameters. */
export function changedUrl(changes) {
  return withQuery(currentUrl.value.pathname, { ...Object.fromEntries(new URLSearchParams(location.search)), ...changes });
}

/** Returns the filter in the URL, after the user has paused typing. */
export function useFilter() {
  const [{ topic, key, exception, exception_name }] = useQuery();
  const typed = { topic, key, exception, exception_name };
  const [filter, setFilter] = useState(typed);
  useEffect(() => {
    const timer = setTimeout(setFilter, TYPING_MS, typed);
    return () => clearTimeout(timer);
  }, Object.values(typed));
  return filter;
}

/** Returns the last result that has arrived, so that the view stays while a new filter is applied. */
export function useLatest(result) {
  const [latest] = useState({});
  if (result.data || result.error) latest.result = result;
  return { ...(latest.result ?? result), isCurrent: latest.result === result };
}

/** Returns the words for a filter, such as " with the key anna". */
export function describeFilter({ topic, key, exception, exception_name }) {
  const causes = [exception_name && ` that failed with ${exception_name}`, exception && ` whose exception contains "${exception}"`];
  return [topic && ` from ${topic}`, key && ` with the key ${key}`, ...causes].filter(Boolean).join("");
}

/** Returns "all 15" or "3 matching", for a button. */
export function describeCount(count, filter) {
  return describeFilter(filter) ? `${number(count)} matching` : `all ${number(count)}`;
}

/** The frame of the page for one group. */
export function GroupFailuresPage({ group, kind, other, actions, children }) {
  const links = html`<a href=${path`/groups/${group}`}>The group</a> · <a href=${withQuery(other.href, { group })}>${other.label}</a>`;
  return html`<${Page} title="${kind} of ${group}" parent=${{ label: kind, href: currentUrl.value.pathname }} subtitle=${links} actions=${actions}>${children}<//>`;
}

/** list: a response with the counts of topics and exceptions. */
export function Filters({ list, children }) {
  const [{ topic = "", exception_name }, setQuery] = useQuery();
  const others = othersOf(list.exceptions, list.matching);
  const topics = new Set([...list.topics.map((each) => each.name), topic].filter(Boolean));
  return html`<div class="row">
      <${Search} label="Key (exact)" name="key" resets=${FIRST_PAGE} />
      <${Search} label="Exception or message" name="exception" resets=${FIRST_PAGE} />
      <select aria-label="Topic" value=${topic} onChange=${(event) => setQuery({ ...FIRST_PAGE, topic: event.target.value })}>
        <option value="">All topics</option>
        ${[...topics].map((each) => html`<option>${each}</option>`)}
      </select>
      ${children}
    </div>
    ${exception_name &&
    html`<div class="row"><a class="button small" href=${changedUrl({ ...FIRST_PAGE, exception_name: "" })}>Only ${exception_name} ✕</a></div>`}
    ${!exception_name && list.exceptions.length > 1 &&
    html`<div class="row">
      ${list.exceptions.map(({ name, count }) => html`<a class="button small" href=${changedUrl({ ...FIRST_PAGE, exception_name: name })}>
        ${name} <span class="muted">${number(count)}</span>
      </a>`)}
      ${others > 0 && html`<span class="muted">and ${plural(others, "other")}</span>`}
    </div>`}`;
}

/** Returns whether the user may have a group's workers process records of these retry logs. may: from `useRights`. */
export const mayDecide = (may, logs) => may("Fetch", logs) && may("Produce", logs);

/** Returns whether the user may see that the topics of dead letters still exist, as a redrive requires. */
export const useMaySeeSources = (topics) => useRights({ topic: topics })("GetMetadata");

/** An empty list, which says so if the user may not read all that it would have. needed: the topics, in words. */
export function NoFailures({ title, coverage, topic = "*", needed, children }) {
  const mayLackRights = useRights({ topic })("Fetch") === false;
  if (mayLackRights && !coverage.logs) {
    const title = topic === "*" ? "There are none that you may read." : "You lack the right to see them.";
    return html`<${Empty} title=${title}>This needs READ on ${needed}.<//>`;
  }
  const remark = mayLackRights ? `This covers only the ${plural(coverage.logs, "log")} that you may read.` : children;
  return html`<${Empty} title=${title} unknown=${isPartial(coverage)}>${remark}<//>`;
}

/** Returns whether a response may lack records. */
export const isPartial = ({ unread, skipped, problems }) => unread > 0 || skipped > 0 || problems.length > 0;

/** Says what a response lacks. command: one that has no limit. */
export function Coverage({ coverage: { unread, skipped, problems }, command }) {
  return html`${unread > 0 && html`<${Notice} role="status">This list is not complete yet: ${plural(unread, "record")} must still be read.<//>`}
    ${skipped > 0 &&
    html`<${Notice} tone="warning" command=${command}>
      The log is too long for the console, so this list leaves out ${plural(skipped, "record")}.
      Use the command to act on all records.
    <//>`}
    ${problems.length > 0 &&
    html`<${Notice} tone="warning" title="This list is not complete.">
      <${Prose} text=${sentence(problems[0])} /> ${problems.length > 1 && `${plural(problems.length - 1, "similar problem is", "similar problems are")} not shown.`}
    <//>`}`;
}

export function Cause({ exception, message }) {
  return html`<span title=${`${exception} ${message}`}><b>${exception}</b> <span class="muted">${message}</span></span>`;
}

export function Position({ topic, partition, offset }) {
  return html`<a href=${recordUrl(topic, partition, offset)}>${topic}-${partition}, offset ${offset}</a>`;
}

/** The column of keys. A key links to the details of its record. */
export function keyColumn(detailsOf) {
  const text = ({ key }) => (key.format === "null" ? html`<i>no key</i>` : visible(key.text) || html`<i>empty</i>`);
  return { key: "key", label: "Key", width: "20%", cell: (row) => html`<a href=${changedUrl(detailsOf(row))} title=${row.key.text}>${text(row)}</a>` };
}

/** The column of an overview that has the most frequent exceptions of a group. */
export const EXCEPTIONS_COLUMN = {
  key: "exceptions",
  label: "Exceptions",
  optional: true,
  sortable: false,
  cell({ exceptions, keys, waiting }) {
    const others = exceptions.length ? othersOf(exceptions, keys ?? waiting) : 0;
    const counts = others ? [...exceptions, { name: "others", count: others }] : exceptions;
    return counts.map(({ name, count }) => `${name} (${number(count)})`).join(", ");
  },
};
