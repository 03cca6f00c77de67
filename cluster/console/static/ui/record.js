// Shows records as the worker's RecordViewer returns them. JSON is never parsed: JavaScript would round large numbers.
import { Badge, CopyButton } from "./components.js";
import { bytes, plural } from "./format.js";
import { html, loadStyles, useMemo } from "./preact.js";

await loadStyles(import.meta.url);

const FORMATS = { json: "JSON", avro: "Avro", protobuf: "Protobuf", msgpack: "MessagePack", text: "Text", hex: "Bytes" };
const STRUCTURED = ["json", "avro", "protobuf", "msgpack"];
const COLOURED_CHARACTERS_MAX = 50_000;
const INDENTS_MAX = 20;
const HEX_LINE_BYTES = 8;
const TOKENS = /"(?:[^"\\]+|\\.?)*"?|[{}[\],:]|[^\s{}[\],:"]+/gs;
// Control characters, and invisible ones that change the direction of text or hide a difference.
const INVISIBLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/** Replaces the characters that a reader could not see by their escapes. */
export function visible(text) {
  return text.replace(INVISIBLE, (each) => `\\u${each.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Returns the parts of indented JSON as `[text, class]`. The text may end anywhere. */
function jsonParts(text) {
  const tokens = text.match(TOKENS) ?? [];
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(Math.max(depth, 0), INDENTS_MAX))}`;
  const opens = (token) => token === "{" || token === "[";
  const closes = (token) => token === "}" || token === "]";
  return tokens.map((token, index) => {
    depth += opens(token) - closes(token);
    if (opens(token)) return [closes(tokens[index + 1]) ? token : token + line()];
    if (closes(token)) return [opens(tokens[index - 1]) ? token : line() + token];
    if (token === ",") return [token + line()];
    if (token === ":") return [": "];
    if (tokens[index + 1] === ":") return [token, "json-name"];
    return token[0] === '"' ? [token] : [token, "json-literal"];
  });
}

function hexLines(text) {
  const pairs = text ? text.split(" ") : [];
  const lines = [];
  for (let first = 0; first < pairs.length; first += HEX_LINE_BYTES) {
    const part = pairs.slice(first, first + HEX_LINE_BYTES);
    const letters = String.fromCharCode(...part.map((pair) => parseInt(pair, 16))).replace(/[^ -~]/g, "·");
    lines.push(`${first.toString(16).padStart(6, "0")}  ${part.join(" ").padEnd(HEX_LINE_BYTES * 3)} ${letters}`);
  }
  return lines.join("\n");
}

function formatted({ format, text }) {
  if (format === "hex") return hexLines(text);
  if (!STRUCTURED.includes(format)) return visible(text);
  const parts = jsonParts(text);
  if (text.length > COLOURED_CHARACTERS_MAX) return visible(parts.map(([part]) => part).join(""));
  return parts.map(([part, name]) => (name ? html`<span class=${name}>${visible(part)}</span>` : visible(part)));
}

function absence({ format, size_bytes, text }) {
  if (format === "null") return "null";
  if (format === "hidden") return "hidden by a masking rule";
  return size_bytes === 0 && !text ? "empty" : "";
}

/** A key or a value in one line, for a table. MessagePack is named: it is a guess, and looks like JSON. */
export function PayloadPreview({ payload }) {
  if (absence(payload)) return html`<span class="payload-absent">${absence(payload)}</span>`;
  return html`<span class="payload-preview mono ${payload.format === "hex" ? "muted" : ""}">
    ${payload.format === "msgpack" && html`<span class="muted">${FORMATS[payload.format]} </span>`}${visible(payload.text)}${payload.is_cut && "…"}
  </span>`;
}

/** A key or a value in full. actions: more controls beside its label. */
export function PayloadBlock({ label, payload, actions }) {
  const content = useMemo(() => formatted(payload), [payload.format, payload.text]);
  return html`<section class="payload">
    <div class="row">
      <h3>${label}</h3>
      <span class="hint">${[FORMATS[payload.format], payload.format !== "null" && bytes(payload.size_bytes)].filter(Boolean).join(" · ")}</span>
      <span class="payload-actions row">${actions}${payload.text && !payload.is_cut && html`<${CopyButton} text=${payload.text} />`}</span>
    </div>
    ${absence(payload)
      ? html`<p class="payload-absent">${absence(payload)}</p>`
      : html`<pre class=${payload.format === "hex" ? "hex" : ""} tabindex="0">${content}</pre>`}
    ${payload.note && html`<p class="hint">${visible(payload.note)}</p>`}
    ${payload.is_cut && html`<p class="hint">Only the first part is shown.</p>`}
  </section>`;
}

/** The key, the value and the headers of a record. valueActions: more controls beside the value's label. */
export function RecordDetails({ record, valueActions }) {
  const { key, value, headers, header_count, is_masked } = record;
  const actions = html`${is_masked && html`<${Badge} title="console.masking.rules applies to this topic">masked<//>`}${valueActions}`;
  return html`<div class="stack">
    <${PayloadBlock} label="Key" payload=${key} />
    <${PayloadBlock} label="Value" payload=${value} actions=${actions} />
    ${header_count > 0 &&
    html`<section class="payload">
      <h3>Headers</h3>
      <dl class="record-headers mono">
        ${headers.map((each) => html`<dt>${visible(each.name)}</dt><dd><${PayloadPreview} payload=${each.value} /></dd>`)}
      </dl>
      ${header_count > headers.length && html`<p class="hint">${plural(header_count - headers.length, "more header is", "more headers are")} not shown.</p>`}
    </section>`}
  </div>`;
}
