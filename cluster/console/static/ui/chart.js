// A chart of values over time.
import uPlot from "../vendor/uplot.js";
import { clock, compact, zone } from "./format.js";
import { html, useLayoutEffect, useRef, useState, useStore } from "./preact.js";
import { isDark } from "./preferences.js";

const COLOURS = ["accent", "series-2", "series-3", "series-4", "series-5"];
const SECOND_MS = 1000;
const TIME_STEPS_MS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600].map((each) => each * SECOND_MS);

const colourName = (series, index) => series.colour ?? COLOURS[index % COLOURS.length];

/** Returns the value of a colour variable. A canvas understands neither variables nor light-dark(). */
function resolve(element, name) {
  element.style.color = `var(--${name})`;
  return getComputedStyle(element).color;
}

function options(element, latest, setIndex) {
  const { series, format, height, floor } = latest.current;
  const font = `11px ${getComputedStyle(element).fontFamily}`;
  const [text, line] = [resolve(element, "muted"), resolve(element, "line")];
  const axis = { font, stroke: text, ticks: { show: false }, gap: 6 };
  const times = (_, ticks, _axis, _space, step) => ticks.map((ms) => clock(ms).slice(0, step < 60 * SECOND_MS ? 8 : 5));
  const drawMarks = (plot) => {
    for (const { ms, tone = "critical" } of latest.current.marks) {
      const x = plot.valToPos(ms, "x", true);
      if (x < plot.bbox.left || x > plot.bbox.left + plot.bbox.width) continue;
      plot.ctx.fillStyle = resolve(element, tone);
      plot.ctx.fillRect(x, plot.bbox.top, devicePixelRatio, plot.bbox.height);
    }
  };
  return {
    width: element.clientWidth,
    height,
    padding: [8, 26, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { size: 6 } },
    scales: {
      x: { time: false, range: (_, min, max) => latest.current.range ?? [Math.min(min, max - 10 * SECOND_MS), max] },
      y: { range: (_, _min, max) => [0, Math.max(max ?? 0, floor) * 1.1] },
    },
    axes: [
      { ...axis, size: 24, space: 80, incrs: TIME_STEPS_MS, values: times, grid: { show: false } },
      { ...axis, size: 62, space: 32, values: (_, ticks) => ticks.map((each) => format(each)), grid: { stroke: line, width: 1 } },
    ],
    series: [
      {},
      ...series.map((each, index) => {
        const stroke = resolve(element, colourName(each, index));
        const fill = index ? undefined : stroke.replace("rgb(", "rgba(").replace(")", ", 0.09)");
        return { stroke, fill, width: 1.6, dash: each.dashed ? [5, 4] : undefined, points: { show: false } };
      }),
    ],
    hooks: { setCursor: [(plot) => setIndex(plot.cursor.idx ?? null)], draw: [drawMarks] },
  };
}

/**
 * times: rising milliseconds. series: `{label, values, present?, colour?, dashed?}`; null is a gap, and colour names a
 * variable of the stylesheet. range: the first and last millisecond to show. floor: the y axis reaches at least this value.
 * marks: `{ms, tone}`, drawn as vertical lines. The legend shows the values under the pointer, otherwise `present` or the newest.
 */
export function Chart({ label, times, series, format = compact, height = 150, range, floor = 1, marks = [] }) {
  const element = useRef();
  const plot = useRef();
  const latest = useRef();
  const [index, setIndex] = useState(null);
  latest.current = { series, format, height, range, floor, marks };
  const data = [times, ...series.map((each) => each.values)];
  const appearance = [useStore(isDark), useStore(zone), height, series.map((each) => each.label).join()];
  useLayoutEffect(() => {
    const made = (plot.current = new uPlot(options(element.current, latest, setIndex), data, element.current));
    const observer = new ResizeObserver(([{ contentRect }]) => made.setSize({ width: contentRect.width, height }));
    observer.observe(element.current);
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, appearance);
  useLayoutEffect(() => plot.current.setData(data), [...data, ...(range ?? []), marks.length]);
  const shown = ({ values, present = values.findLast((each) => each != null) }) => format(index === null ? present : values[index]);
  return html`<div class="chart">
    <div class="legend">
      ${series.map(
        (each, number) => html`<span>
          <i class=${each.dashed ? "dashed" : ""} style=${{ borderColor: `var(--${colourName(each, number)})` }} />
          ${each.label} <b>${shown(each)}</b>
        </span>`,
      )}
      ${index !== null && html`<span class="legend-time">${clock(times[index])}</span>`}
    </div>
    <div class="plot" ref=${element} role="img" aria-label=${label} style=${{ height: `${height}px` }} />
  </div>`;
}
