// The parts of which pages are made. tone is "ok", "warning", "critical", "accent" or "neutral".
import { dateTime, duration, sentence, UNKNOWN, zone } from "./format.js";
import { now } from "./live.js";
import { currentUrl, path, useQuery } from "./location.js";
import { html, Store, useEffect, useId, useState, useStore } from "./preact.js";

const SYMBOLS = {
  ok: "M4.5 8.3l2.4 2.4 4.6-5",
  warning: "M8 4.5v4.2M8 11.4v.1",
  critical: "M5.5 5.5l5 5m0-5l-5 5",
  accent: "M8 7.4v4.1M8 4.6v.1",
  neutral: "M5 8h6",
};

/** A symbol for a tone, so that colour is never the only sign. */
export function ToneIcon({ tone }) {
  return html`<svg class="tone-icon ${tone}" viewBox="0 0 16 16" aria-hidden="true">
    <circle cx="8" cy="8" r="8" /><path d=${SYMBOLS[tone]} />
  </svg>`;
}

/** The frame of a page. parent: `{label, href}`. actions: buttons. tabs: a `Tabs`. */
export function Page({ title, subtitle, parent, badges, actions, tabs, children }) {
  useEffect(() => void (document.title = `${title} · Ottla`), [title]);
  return html`<div class="page-head">
      <div class="page-title">
        ${parent && html`<a class="parent" href=${parent.href}>${parent.label}</a>`}
        <div class="row"><h1>${title}</h1>${badges}</div>
        ${subtitle && html`<p class="muted">${subtitle}</p>`}
      </div>
      ${actions && html`<div class="row">${actions}</div>`}
    </div>
    ${tabs}
    <div class="stack">${children}</div>`;
}

/** A section with a heading. flush: without padding, for a table. */
export function Card({ title, note, actions, flush, children }) {
  return html`<section class="card">
    ${(title || actions) &&
    html`<div class="card-head">
      <div>${title && html`<h2>${title}</h2>`}${note && html`<p class="muted">${note}</p>`}</div>
      ${actions && html`<div class="row">${actions}</div>`}
    </div>`}
    <div class=${flush ? "card-flush" : "card-body"}>${children}</div>
  </section>`;
}

/** A row of `Stat`. */
export function Stats({ children }) {
  return html`<dl class="stats">${children}</dl>`;
}

/** One large figure. */
export function Stat({ label, value, note, tone, href }) {
  return html`<div class="stat">
    <dt>${label}</dt>
    <dd class="stat-value ${tone ?? ""}">${href ? html`<a href=${href}>${value}</a>` : value}</dd>
    ${note && html`<dd class="stat-note">${note}</dd>`}
  </div>`;
}

/** A word for a state. */
export function Badge({ tone = "neutral", title, children }) {
  return html`<span class="badge ${tone}" title=${title}>${children}</span>`;
}

/** A highlighted message. command: one that solves the problem. */
export function Notice({ tone = "accent", title, command, actions, role, children }) {
  return html`<div class="notice ${tone}" role=${role}>
    <${ToneIcon} tone=${tone} />
    <div class="notice-text">
      ${title && html`<strong>${title}</strong>`} ${children && html`<div>${children}</div>`}
      ${command && html`<${Command} text=${command} />`}
    </div>
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

/** A text of the node, in which backticks mark commands. */
export function Prose({ text }) {
  return text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

/** An error of the API. */
export function Failure({ error }) {
  if (!error) return null;
  return html`<${Notice} tone=${error.status >= 500 || !error.status ? "warning" : "critical"} role="alert">
    <${Prose} text=${sentence(error.message)} />
  <//>`;
}

/** Shows the result of `useLive` or `useRequest`. Its child is a function that gets the data. */
export function Loaded({ result: { data, error }, children }) {
  if (data === undefined && !error) return html`<p class="loading" role="status">Loading…</p>`;
  return html`<${Failure} error=${error} />${data !== undefined && children(data)}`;
}

/** Says why there is nothing to show. command: one that changes this. unknown: the data is incomplete. */
export function Empty({ title, command, unknown, children }) {
  if (unknown) return html`<${Empty} title="Unknown">Some data is missing, so this list may not really be empty.<//>`;
  return html`<div class="empty">
    <strong>${title}</strong>
    ${children && html`<p class="muted">${children}</p>`} ${command && html`<${Command} text=${command} />`}
  </div>`;
}

/** Copies a text. Browsers offer the clipboard only with TLS and on loopback; elsewhere there is no button. */
export function CopyButton({ text, label = "Copy" }) {
  const [result, setResult] = useState("");
  const copy = () => navigator.clipboard.writeText(text).then(() => setResult("Copied"), () => setResult("Not allowed"));
  if (!navigator.clipboard) return null;
  return html`<button type="button" class="small" onClick=${copy} onBlur=${() => setResult("")}>${result || label}</button>`;
}

/** A shell command. */
export function Command({ text }) {
  return html`<div class="command"><code>${text}</code><${CopyButton} text=${text} /></div>`;
}

const second = new Store(0);
setInterval(() => document.hidden || second.set(second.value + 1), 1000);

/** "5 s ago" or "in 5 s", with the date and time on hover. */
export function Ago({ ms }) {
  useStore(second);
  if (!(ms > 0)) return UNKNOWN;
  const passed = Math.round((now() - ms) / 1000) * 1000;
  const text = passed === 0 ? "just now" : passed > 0 ? `${duration(passed)} ago` : `in ${duration(-passed)}`;
  return html`<span class="nowrap" title="${dateTime(ms)} ${zone.value === "utc" ? "UTC" : "local time"}">${text}</span>`;
}

/** A bar for a share between 0 and 1. progress: it shows running work. */
export function Meter({ value, label, tone = "accent", progress }) {
  const share = Math.round(Math.min(Math.max(value || 0, 0), 1) * 100);
  return html`<span class="meter ${tone}" role=${progress ? "progressbar" : "meter"} aria-label=${label}
    aria-valuenow=${share} aria-valuemin="0" aria-valuemax="100"><span style=${{ width: `${share}%` }} /></span>`;
}

/** Labels with their values. items: `[label, value]`; false is left out. */
export function Facts({ items }) {
  return html`<dl class="facts">${items.filter(Boolean).map(([label, value]) => html`<dt>${label}</dt><dd>${value}</dd>`)}</dl>`;
}

/** Links to the views of one thing. items: `[label, href]`. */
export function Tabs({ label, items }) {
  const { pathname } = useStore(currentUrl);
  return html`<nav class="tabs" aria-label=${label}>
    ${items.map(([text, href]) => html`<a href=${href} aria-current=${href === pathname ? "page" : undefined}>${text}</a>`)}
  </nav>`;
}

/** The frame of a topic's pages. */
export function TopicPage({ topic, ...more }) {
  const base = path`/topics/${topic}`;
  const items = [["Overview", base], ["Messages", `${base}/messages`], ["Scheduled", `${base}/scheduled`], ["Settings", `${base}/settings`]];
  const tabs = html`<${Tabs} label="Topic" items=${items} />`;
  return html`<${Page} title=${topic} parent=${{ label: "Topics", href: "/topics" }} tabs=${tabs} ...${more} />`;
}

/** A few buttons of which one is chosen. options: `[value, label]`. */
export function Choice({ label, options, value, onChange }) {
  return html`<div class="choice" role="group" aria-label=${label}>
    ${options.map(([each, text]) => html`<button type="button" aria-pressed=${each === value} onClick=${() => onChange(each)}>${text}</button>`)}
  </div>`;
}

/** A text field that is kept in a parameter of the URL. The key / puts the cursor into it. */
export function Search({ label, name = "q", resets = {} }) {
  const [query, setQuery] = useQuery();
  return html`<input type="search" class="search" data-search aria-label=${label} placeholder=${label}
    value=${query[name] ?? ""} onInput=${(event) => setQuery({ ...resets, [name]: event.target.value })} />`;
}

/** A field of a form. `as` is "input", "select" or "textarea"; other properties go to that element. */
export function Field({ label, hint, as = "input", ...more }) {
  const id = useId();
  return html`<div class="field">
    <label for=${id}>${label}</label>
    <${as} id=${id} aria-describedby=${hint ? `${id}-hint` : undefined} autocomplete="off" spellcheck=${false} ...${more} />
    ${hint && html`<p id="${id}-hint" class="hint">${hint}</p>`}
  </div>`;
}

/** A check box with its label. */
export function Check({ label, ...more }) {
  return html`<label class="check"><input type="checkbox" ...${more} />${label}</label>`;
}
