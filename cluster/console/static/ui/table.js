// A sortable table. Of a long one, only the visible rows are rendered.
import { useQuery } from "./location.js";
import { html, useMemo, useState } from "./preact.js";

const ROW_PX = 38;
const ALL_ROWS_MAX = 200;
/** The rendered rows change in steps, so that most scroll events render nothing. */
const STEP_ROWS = 10;
const collator = new Intl.Collator("en", { numeric: true });

function compare(a, b) {
  return typeof a === "string" && typeof b === "string" ? collator.compare(a, b) : (a ?? -1) - (b ?? -1);
}

function sorted(rows, columns, sort) {
  const column = columns.find((each) => each.key === sort.replace(/^-/, ""));
  if (!column) return rows;
  const value = column.value ?? ((row) => row[column.key]);
  const direction = sort.startsWith("-") ? -1 : 1;
  return rows.toSorted((a, b) => direction * compare(value(a), value(b)));
}

function classOf({ numeric, optional, wrap }) {
  return [numeric && "numeric", optional && "optional", wrap && "wrap"].filter(Boolean).join(" ");
}

function contentOf(row, { key, cell, format }) {
  if (cell) return cell(row);
  return format ? format(row[key]) : row[key];
}

function Heading({ column, sort, onSort }) {
  const { key, label, numeric, width, hint, sortable = true } = column;
  const order = sort === key ? "ascending" : sort === `-${key}` ? "descending" : undefined;
  const next = (order ? order === "ascending" : numeric) ? `-${key}` : key;
  return html`<th scope="col" class=${classOf(column)} style=${{ width }} aria-sort=${order} title=${hint}>
    ${!label
      ? html`<span class="hidden-label">Actions</span>`
      : onSort && sortable
        ? html`<button type="button" onClick=${() => onSort(next)}>${label}</button>`
        : label}
  </th>`;
}

/**
 * label: for screen readers. rowKey: a function of a row. rowTone: a function that returns a tone for a marked row.
 * sort: the column to sort by at first, with "-" for descending; without it, the table keeps the order of its rows.
 * sortParameter: the parameter of the URL for the user's choice. empty: shown instead of no rows.
 * fixed: the columns keep their widths and cut long texts, as they do in a long table.
 *
 * A column has `key` and `label`, and optionally `cell(row)`, `format(value)`, `value(row)` for sorting, `width`,
 * `hint`, and the flags `numeric`, `optional` (hidden on phones), `wrap` (only in short tables) and `sortable`.
 */
export function Table({ label, columns, rows, rowKey, rowTone, sort: firstSort, sortParameter = "sort", empty, fixed }) {
  const [query, setQuery] = useQuery();
  const sort = firstSort === undefined ? "" : (query[sortParameter] ?? firstSort);
  const ordered = useMemo(() => sorted(rows, columns, sort), [rows, sort]);
  if (!rows.length && empty) return empty;
  const onSort = firstSort !== undefined && ((next) => setQuery({ [sortParameter]: next }));
  const head = html`<thead>
    <tr>${columns.map((column) => html`<${Heading} column=${column} sort=${sort} onSort=${onSort} />`)}</tr>
  </thead>`;
  const drawRow = (row, index) => html`<tr key=${rowKey(row)} class=${rowTone?.(row) || undefined} aria-rowindex=${index + 2}>
    ${columns.map((column) => html`<td class=${classOf(column)}>${contentOf(row, column)}</td>`)}
  </tr>`;
  return html`<${VisibleRows} label=${label} head=${head} rows=${ordered} drawRow=${drawRow} fixed=${fixed} />`;
}

/** Scrolling draws only the rows that appear: Preact skips an element that it gets a second time. */
function VisibleRows({ label, head, rows, drawRow, fixed }) {
  const [step, setStep] = useState(0);
  const drawn = useMemo(() => ({ rows: new Map() }), [drawRow]);
  const isLong = rows.length > ALL_ROWS_MAX;
  const count = isLong ? Math.ceil(innerHeight / ROW_PX) + 3 * STEP_ROWS : rows.length;
  const first = isLong ? Math.max(Math.min((step - 1) * STEP_ROWS, rows.length - count), 0) : 0;
  drawn.rows = new Map(rows.slice(first, first + count).map((row, index) => [first + index, drawn.rows.get(first + index) ?? drawRow(row, first + index)]));
  const gap = (key, size) => size > 0 && html`<tr key=${key} aria-hidden="true" style=${{ height: `${size * ROW_PX}px` }} />`;
  return html`<div class="table ${isLong ? "long" : fixed ? "fixed" : ""}" tabindex="0" role="group" aria-label=${label}
    onScroll=${(event) => setStep(Math.floor(event.currentTarget.scrollTop / ROW_PX / STEP_ROWS))}>
    <table aria-label=${label} aria-rowcount=${rows.length + 1}>
      ${head}
      <tbody>${gap("before", first)}${[...drawn.rows.values()]}${gap("after", rows.length - first - drawn.rows.size)}</tbody>
    </table>
  </div>`;
}
