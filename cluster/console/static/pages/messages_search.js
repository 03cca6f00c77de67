// The form for the conditions of a search. They are the parameters of the page's URL.
import { Field } from "../ui/components.js";
import { dateTime, parseDateTime, zone } from "../ui/format.js";
import { useQuery } from "../ui/location.js";
import { html, useState, useStore } from "../ui/preact.js";

const FURTHER = ["filter", "header", "from_ms", "to_ms", "from_offset", "to_offset"];
export const CONDITIONS = ["text", "key", "partitions", ...FURTHER];
export const FORMATS = [["", "Detect"], ["json", "JSON"], ["registry", "Schema registry"], ["msgpack", "MessagePack"], ["text", "Text"], ["hex", "Bytes"]];

const timeText = (ms) => (ms ? dateTime(Number(ms)).replace(" ", "T") : "");

function FurtherFields({ query }) {
  const time = (name, label) => html`<${Field} name=${name} label="${label} (${zone.value === "utc" ? "UTC" : "local"})"
    type="datetime-local" step="1" defaultValue=${timeText(query[name])} />`;
  const offset = (name, label) => html`<${Field} name=${name} label=${label} type="number" min="0" defaultValue=${query[name]} />`;
  return html`<${Field} name="filter" label="Filter expression" class="mono" maxlength="1000" defaultValue=${query.filter}
      placeholder=${'value.total > 100 && key.startsWith("eu-")'}
      hint="A CEL expression that can use key, value, headers, partition, offset and timestamp_ms." />
    <div class="fields">
      <${Field} name="header" label="Header" placeholder="name=value" defaultValue=${query.header} />
      ${time("from_ms", "From time")} ${time("to_ms", "To time")} ${offset("from_offset", "From offset")} ${offset("to_offset", "To offset")}
    </div>`;
}

/** onRepeat: called when the user submits the conditions that already apply. */
export function SearchForm({ partitionCount = 0, onRepeat }) {
  const [query, setQuery] = useQuery();
  const [isExpanded, setExpanded] = useState(false);
  useStore(zone);
  const hasFurther = FURTHER.some((name) => query[name]);
  function apply(values) {
    const changes = Object.fromEntries(CONDITIONS.map((name) => [name, values[name] ?? ""]));
    if (CONDITIONS.every((name) => `${changes[name]}` === (query[name] ?? ""))) return onRepeat();
    const isRange = changes.to_ms || changes.to_offset || changes.from_ms || changes.from_offset;
    setQuery({ ...changes, exhaustive: "", live: isRange ? "" : query.live }, { replace: false });
  }
  function submit(event) {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.currentTarget));
    // The fields have whole seconds, and the last second belongs to the range.
    if (values.from_ms) values.from_ms = parseDateTime(values.from_ms);
    if (values.to_ms) values.to_ms = parseDateTime(values.to_ms) + 999;
    apply(values);
  }
  const count = Math.max(partitionCount, Number(query.partitions ?? -1) + 1);
  const partitions = Array.from({ length: Math.min(count, 10_000) }, (_, index) => `${index}`);
  const version = JSON.stringify([zone.value, ...CONDITIONS.map((name) => query[name])]);
  return html`<form class="message-search" role="search" aria-label="Records" onSubmit=${submit} ref=${(form) => resetOnChange(form, version)}>
    <div class="row">
      <input name="text" type="search" data-search aria-label="Text" placeholder="Search keys, values and headers" maxlength="1000" defaultValue=${query.text ?? ""} />
      <input name="key" aria-label="Key" placeholder="Exact key" autocomplete="off" maxlength="1000" defaultValue=${query.key ?? ""} />
      <select name="partitions" aria-label="Partition" onChange=${(event) => event.target.form.requestSubmit()}>
        <option value="">Any partition</option>
        ${partitions.map((each) => html`<option value=${each} defaultSelected=${each === query.partitions}>Partition ${each}</option>`)}
      </select>
      ${!hasFurther && html`<button type="button" aria-expanded=${isExpanded} onClick=${() => setExpanded(!isExpanded)}>Expression, time, header</button>`}
      <button>Search</button>
      ${CONDITIONS.some((name) => query[name]) && html`<button type="button" class="quiet" onClick=${() => apply({})}>Clear</button>`}
    </div>
    ${(isExpanded || hasFurther) && html`<${FurtherFields} query=${{ ...Object.fromEntries(FURTHER.map((name) => [name, ""])), ...query }} />`}
  </form>`;
}

/** Shows the conditions of the URL after it has changed, and otherwise keeps what the user is typing. */
function resetOnChange(form, version) {
  if (!form || form.dataset.version === version) return;
  form.dataset.version = version;
  form.reset();
}
