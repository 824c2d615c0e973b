// Plots of a time range, with clock times, marks for revisions, and the parts that nobody observed.
import { h, svg } from "../lib/dom.js";
import { clock, count, date, duration, moment, percent, rate, span } from "../lib/format.js";
import { between, setRange } from "../lib/range.js";
import { to } from "../lib/route.js";

/** @typedef {{name: string, value(point: Sample, seconds: number): number, format(value: number): string, tone: string}} Series */

const HEIGHT = 72;
const TOP = 14;
const TICK_SECONDS = [10, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400, 172800];
const MOST_TICKS = 4;
const DAY_MS = 86400000;

/** @type {Record<"calls" | "failures" | "failedShare" | "latency" | "retries" | "waiting", Series>} */
export const SERIES = {
  calls: { name: "Calls", value: (p, seconds) => p[0] / seconds, format: rate, tone: "info" },
  failures: { name: "Failed or refused", value: (p, seconds) => (p[1] + p[2]) / seconds, format: rate, tone: "bad" },
  failedShare: { name: "Failed or refused", value: (p) => (p[0] ? (p[1] + p[2]) / p[0] : 0), format: (share) => percent(share, 1), tone: "bad" },
  latency: { name: "Latency, p99", value: (p) => p[7] ?? 0, format: duration, tone: "plain" },
  retries: { name: "Retried tries", value: (p, seconds) => Math.max(0, p[4] - p[0]) / seconds, format: rate, tone: "warn" },
  waiting: { name: "Waiting calls", value: (p) => p[5], format: count, tone: "warn" },
};

/** The first and the last step may be shorter than the others. @param {Timeline} timeline @param {Series} series */
function stepsOf({ period, points }, series) {
  const [start, end, stepMs] = [Date.parse(period.start ?? period.from), Date.parse(period.to), (period.step ?? 1) * 1000];
  return points.flatMap((point, i) => {
    const [from, until] = [Math.max(start + i * stepMs, Date.parse(period.from)), Math.min(start + (i + 1) * stepMs, end)];
    return until > from ? [{ from, until, value: series.value(point, (until - from) / 1000) }] : [];
  });
}

/** Gives the place of a time, from 0 to 100. @param {Period} period */
function scaleOf(period) {
  const [start, end] = [Date.parse(period.from), Date.parse(period.to)];
  return (/** @type {number} */ ms) => Number((100 * Math.min(1, Math.max(0, (ms - start) / (end - start || 1)))).toFixed(2));
}

/** @param {ReturnType<typeof stepsOf>} steps */
function peakOf(steps) {
  return Math.max(0, ...steps.map((step) => step.value));
}

/** In a box of 100 by 1. @param {Timeline} timeline @param {Series} series @param {number} peak */
function area(timeline, series, peak) {
  const x = scaleOf(timeline.period);
  const points = stepsOf(timeline, series).map(({ from, until, value }) => {
    const y = (1 - value / (peak || 1)).toFixed(3);
    return `${x(from)},${y} ${x(until)},${y}`;
  }).join(" ");
  return svg("g", { class: series.tone }, svg("polygon", { points: `0,1 ${points} 100,1` }), svg("polyline", { points }));
}

/** @param {import("../lib/dom.js").Attributes} attributes @param {Child[]} children */
function frame(attributes, ...children) {
  return svg("svg", { class: "plot", viewBox: "0 0 100 1", preserveAspectRatio: "none", ...attributes },
    svg("line", { x1: 0, x2: 100, y1: 1, y2: 1 }), children);
}

/** Calls, with the failures among them. @param {Timeline | undefined} timeline @param {import("../lib/dom.js").Attributes} [box] */
export function sparkline(timeline, box = { width: 120, height: 20 }) {
  if (!timeline) return null;
  const [peak, failing] = [SERIES.calls, SERIES.failures].map((series) => peakOf(stepsOf(timeline, series)));
  const label = `${span(timeline.period.from, timeline.period.to)}: up to ${rate(peak)}${failing ? `, with up to ${rate(failing)} failed or refused` : ""}`;
  return frame({ ...box, role: "img", "aria-label": label }, area(timeline, SERIES.calls, peak), failing > 0 && area(timeline, SERIES.failures, peak));
}

/** Round times. A tick at midnight has the date. @param {Period} period */
function ticks(period) {
  const [start, end, x] = [Date.parse(period.from), Date.parse(period.to), scaleOf(period)];
  const everyMs = 1000 * (TICK_SECONDS.find((seconds) => seconds * 1000 * MOST_TICKS >= end - start) ?? 172800);
  const first = Math.ceil(start / everyMs) * everyMs;
  return Array.from({ length: MOST_TICKS + 1 }, (_, i) => first + i * everyMs).filter((ms) => ms <= end).map((ms) => [
    svg("line", { class: "tick", x1: `${x(ms)}%`, x2: `${x(ms)}%`, y1: TOP, y2: TOP + HEIGHT + 3 }),
    svg("text", { x: `${x(ms)}%`, y: TOP + HEIGHT + 15, "text-anchor": x(ms) < 8 ? "start" : x(ms) > 92 ? "end" : "middle" },
      ms % DAY_MS === 0 ? date(ms) : clock(ms).slice(0, everyMs < 60000 ? 8 : 5)),
  ]);
}

/** Of revisions that are close together, the last has the number. @param {Period} period */
function revisionMarks(period) {
  const x = scaleOf(period);
  const marks = (period.revisions ?? []).map((r) => ({ ...r, at: x(Date.parse(r.time)) })).sort((a, b) => a.revision - b.revision).slice(-50);
  return marks.map(({ revision, time, summary, at }, i) =>
    svg("a", { class: "revision", href: to.revision(revision), tabindex: -1 },
      svg("title", {}, `Revision ${revision} at ${moment(time)}: ${summary}`),
      svg("line", { x1: `${at}%`, x2: `${at}%`, y1: TOP - 2, y2: TOP + HEIGHT }),
      (marks[i + 1]?.at ?? Infinity) - at > 10 && svg("text", { x: `${at}%`, y: TOP - 5, "text-anchor": at > 92 ? "end" : "middle" }, `r${revision}`)));
}

/** The step at which the button of the mouse went down. @type {{from: number, until: number} | undefined} */
let pressed;

/** Each step tells its value, and a drag over several chooses their time. @param {Timeline} timeline @param {Series} series */
function targets(timeline, series) {
  const x = scaleOf(timeline.period);
  return stepsOf(timeline, series).map((step) =>
    svg("rect", {
      class: "step", x: `${x(step.from)}%`, width: `${(x(step.until) - x(step.from)).toFixed(2)}%`, y: TOP, height: HEIGHT,
      onmousedown: () => (pressed = step),
      onmouseup: () => pressed && pressed.from !== step.from && setRange(between(Math.min(pressed.from, step.from), Math.max(pressed.until, step.until))),
    }, svg("title", {}, `${span(step.from, step.until)}: ${series.format(step.value)}`)));
}

/** One series with its scales. @param {Timeline | undefined} timeline @param {Series} series */
export function plot(timeline, series) {
  if (!timeline) return null;
  const { period } = timeline;
  const [peak, x] = [peakOf(stepsOf(timeline, series)), scaleOf(period)];
  const gap = (/** @type {Gap} */ { from, to: until }) =>
    svg("rect", { class: "gap", x: `${x(Date.parse(from))}%`, width: `${x(Date.parse(until)) - x(Date.parse(from))}%`, y: TOP, height: HEIGHT });
  return h("div", { class: "chart", onmouseleave: () => (pressed = undefined) },
    h("div", { class: "scale muted" }, peak > 0 ? `peak ${series.format(peak)}` : "none"),
    svg("svg", { width: "100%", height: TOP + HEIGHT + 18, role: "group", "aria-label": `${series.name}, ${span(period.from, period.to)}: up to ${series.format(peak)}` },
      period.gaps.filter((g) => !g.host).map(gap), ticks(period),
      frame({ y: TOP, width: "100%", height: HEIGHT }, peak > 0 && area(timeline, series, peak)),
      targets(timeline, series), revisionMarks(period)));
}
