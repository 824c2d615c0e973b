// Small plots of the last hour. Minutes that nobody has observed stay blank.
import { h, svg } from "../lib/dom.js";
import { duration, percent, rate } from "../lib/format.js";

/** @typedef {{name: string, value(minute: NonNullable<Minute>, index: number): number, format(value: number): string, tone: string, top?: number}} Series */

/** @param {number} share */
const asPercent = (share) => percent(share, 1);

/** @type {Record<"requests" | "failures" | "failedShare" | "latency", Series>} */
export const SERIES = {
  requests: { name: "Requests", value: (m) => m[0], format: rate, tone: "info" },
  failures: { name: "Failed or refused", value: (m) => m[1] + m[2], format: rate, tone: "bad" },
  failedShare: { name: "Failed or refused", value: (m) => (m[0] ? (m[1] + m[2]) / m[0] : 0), format: asPercent, tone: "bad" },
  latency: { name: "Mean latency", value: (m) => m[3], format: duration, tone: "plain" },
};

/** The share that a part has of these requests, always on the same scale. @param {Minute[]} whole @returns {Series} */
export function shareOf(whole) {
  return { name: "Share of the calls", value: (m, i) => m[0] / (whole[i]?.[0] || Infinity), format: asPercent, tone: "info", top: 1 };
}

/** @param {Minute[]} history @param {Series} series */
function peakOf(history, series) {
  return Math.max(0, ...history.map((minute, x) => (minute ? series.value(minute, x) : 0)));
}

/** Each minute is a step, in a box of 60 by 1. @param {Minute[]} history @param {Series} series @param {number} peak */
function steps(history, series, peak) {
  const points = history.flatMap((minute, x) => {
    if (!minute) return [];
    const y = (1 - (0.92 * Math.min(series.value(minute, x), peak)) / (peak || 1)).toFixed(3);
    return [`${x},${y}`, `${x + 1},${y}`];
  });
  if (points.length === 0) return null;
  const first = history.findIndex(Boolean);
  return svg("g", { class: series.tone },
    svg("polygon", { points: `${first},1 ${points.join(" ")} ${history.length},1` }),
    svg("polyline", { points: points.join(" ") }));
}

/** @param {import("../lib/dom.js").Attributes} attributes @param {Child[]} children */
function frame(attributes, ...children) {
  return svg("svg", { class: "plot", viewBox: "0 0 60 1", preserveAspectRatio: "none", ...attributes },
    svg("line", { x1: 0, x2: 60, y1: 1, y2: 1 }), children);
}

/** Requests, with the failures among them. @param {Minute[] | undefined} history @param {import("../lib/dom.js").Attributes} [box] */
export function sparkline(history, box = { width: 120, height: 22 }) {
  if (!history) return null;
  const peak = peakOf(history, SERIES.requests);
  const failing = peakOf(history, SERIES.failures);
  const label = `Last hour: up to ${rate(peak)}${failing ? `, with up to ${rate(failing)} failed or refused` : ""}`;
  return frame({ ...box, role: "img", "aria-label": label },
    steps(history, SERIES.requests, peak), failing > 0 && steps(history, SERIES.failures, peak));
}

/** One series with its scale. @param {Minute[] | undefined} history @param {Series} series */
export function plot(history, series) {
  if (!history) return null;
  const peak = peakOf(history, series);
  const tips = history.map((minute, x) =>
    svg("rect", { x, y: 0, width: 1, height: 1 },
      svg("title", {}, `${history.length - 1 - x} min ago: ${minute ? series.format(series.value(minute, x)) : "not observed"}`)));
  return h("div", { class: "chart" },
    frame({ width: "100%", height: 44, role: "img", "aria-label": `${series.name} in the last hour: up to ${series.format(peak)}` },
      peak > 0 && steps(history, series, series.top ?? peak), tips),
    h("div", { class: "axis" }, h("span", {}, "1 h ago"), h("span", {}, peak > 0 ? `0 to ${series.format(series.top ?? peak)}` : "none"), h("span", {}, "now")));
}
