// Choosing a time range, and saying which time the figures really cover.
import { h } from "../lib/dom.js";
import { plural, someOf, span } from "../lib/format.js";
import { between, PRESETS, setRange } from "../lib/range.js";
import { isUnknown, secondsOf } from "../lib/traffic.js";
import { notice, valuesOf } from "./blocks.js";

/** The value of a datetime-local field. @param {string | undefined} seconds */
function fieldTime(seconds) {
  return new Date(Number(seconds) * 1000).toISOString().slice(0, 19);
}

/** @param {TimeRange} range */
function fixedRangeForm({ query }) {
  const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const { from, to } = valuesOf(event.target);
    const [first, last] = [Date.parse(`${from}Z`), Date.parse(`${to}Z`)].sort((a, b) => a - b);
    setRange(between(first, Math.max(last, first + 1000)));
  };
  const input = (/** @type {"from" | "to"} */ name, /** @type {string} */ label) =>
    h("input", { type: "datetime-local", step: 1, required: true, name, "aria-label": label, value: fieldTime(query[name]) });
  return h("form", { class: "actions", "data-key": "range", "aria-label": "Fixed range", onsubmit }, input("from", "From"), input("to", "To"), h("span", { class: "muted" }, "UTC"), h("button", { class: "button" }, "Show"));
}

/** @param {TimeRange} range */
export function rangeChoice(range) {
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) =>
    setRange(target.value ? { last: target.value } : between(Date.now() - range.seconds * 1000, Date.now()));
  return [
    h("select", { "aria-label": "Time range", "data-key": "preset", onchange },
      Object.entries(PRESETS).map(([value, [, label]]) => h("option", { value, selected: value === range.query.last }, label)),
      h("option", { value: "", selected: !range.isLive }, "Fixed range")),
    !range.isLive && fixedRangeForm(range),
  ];
}

/** @param {Period} period */
export function periodLabel(period) {
  return h("span", { class: "period" }, isUnknown(period) ? "nothing was recorded in this range" : span(period.from, period.to));
}

/** Says so if the history begins within the range. @param {TimeRange} range @param {Period} period */
export function coverage(range, period) {
  const lateMs = range.isLive ? (range.seconds - secondsOf(period)) * 1000 : Date.parse(period.from) - Number(range.query.from) * 1000;
  return [periodLabel(period), lateMs > 60000 && !isUnknown(period) && " (nothing earlier was recorded)"];
}

/** @param {Period} period */
export function gapsNotice({ gaps }) {
  const describe = (/** @type {Gap} */ gap) => `${span(gap.from, gap.to)} (${gap.host ?? "all hosts"})`;
  return gaps.length > 0 && notice("warn", `Calls may be missing in ${plural(gaps.length, "part")} of this range:`, `${someOf(gaps.map(describe), 3)}.`);
}
