// What the map and the views of services show of traffic.
import { h } from "../lib/dom.js";
import { isPlaintext, judge, nameOf, severityOf } from "../lib/flow.js";
import { count, duration, percent, plural, rate, someOf } from "../lib/format.js";
import { parameters, to } from "../lib/route.js";
import { badge, figure, link, notice } from "./blocks.js";
import { icon } from "./icons.js";
import { gapsNotice } from "./period.js";
import { plot, SERIES, sparkline } from "./plot.js";

/** @param {Party} party */
export function addressOf(party) {
  if (party.kind === "host") return to.host(party.name);
  if (party.kind === "namespace") return to.map({ namespace: party.name });
  return party.namespace ? to.service(party) : undefined;
}

/** @param {Party} party */
export function partyLink(party) {
  const href = addressOf(party);
  return h(href ? "a" : "span", { href, class: "party" }, icon(party.kind), nameOf(party));
}

/** @param {MeshService[]} services @param {(namespace: string) => void} choose */
export function namespaceChoice(services, choose) {
  const names = [...new Set(services.map((s) => s.namespace ?? ""))].sort();
  return h("select", { "aria-label": "Namespace", "data-key": "namespace", onchange: (/** @type {{target: HTMLSelectElement}} */ event) => choose(event.target.value) },
    h("option", { value: "" }, "All namespaces"), names.map((name) => h("option", { value: name, selected: name === parameters().namespace }, name)));
}

/** @param {Flow} flow */
export function stateBadge(flow) {
  const { state, tone, text } = judge(flow);
  return badge(tone, text, state === "refused" ? state : tone);
}

/** @param {{from?: Party, to?: Party, flow: Flow}} edge */
export function edgeBadges({ from, to: callee, flow }) {
  return [stateBadge(flow), from && callee && isPlaintext({ from, to: callee, flow }) && [" ", badge("warn", "plaintext", "plaintext")]];
}

/** @param {{kind: string, instances?: number, serving?: number}} service @returns {[Tone, string]} */
export function healthOf({ kind, instances = 0, serving = 0 }) {
  if (instances === 0) return kind === "external" ? ["plain", "outside the mesh"] : ["warn", "no instance"];
  if (serving === instances) return ["good", plural(instances, "instance")];
  return [serving === 0 ? "bad" : "warn", `${serving} of ${instances} serving`];
}

/** A count with its share of all calls. @param {number} part @param {number} whole @param {Tone} tone */
function share(part, whole, tone) {
  return part > 0 ? [h("strong", { class: `toned ${tone}` }, count(part)), h("span", { class: "share muted" }, percent(part, whole))] : [h("span", { class: "muted" }, 0), h("span", { class: "share" })];
}

/**
 * The figures of a range. Those that are seldom above zero have a column only if a row needs it.
 * @template Row @param {Row[]} rows @param {(row: Row) => Totals} totalOf @returns {Column<Row>[]}
 */
export function totalColumns(rows, totalOf) {
  /** @param {string} title @param {(t: Totals) => number} value @param {(n: number, t: Totals) => Child} format @returns {Column<Row>} */
  const column = (title, value, format, kind = "") =>
    ({ title, class: `numeric ${kind}`, cell: (row) => format(value(totalOf(row)), totalOf(row)), order: (row) => value(totalOf(row)) });
  const ifAny = (/** @type {Column<Row>} */ c) => (rows.some((row) => Number(c.order?.(row)) > 0) ? [c] : []);
  const latency = (/** @type {number} */ ms) => (ms < 0 ? "–" : duration(ms));
  return [
    column("Calls", (t) => t.calls, count),
    column("Failed", (t) => t.failed, (n, t) => share(n, t.calls, "bad"), "shared"),
    ...ifAny(column("Refused", (t) => t.refused, (n, t) => share(n, t.calls, "bad"), "shared")),
    ...ifAny(column("4xx", (t) => t.clientErrors, (n, t) => share(n, t.calls, "plain"), "shared")),
    ...ifAny(column("Retried tries", (t) => t.tries - t.calls, (n, t) => share(n, t.tries, "warn"), "shared")),
    ...ifAny(column("Waiting", (t) => t.waiting, count)),
    column("p50", (t) => t.p50Ms ?? -1, latency, "minor"),
    column("p99", (t) => t.p99Ms ?? -1, latency),
    ...(rows.some((row) => totalOf(row).timeline) ? [{ title: "Calls and failures", class: "minor", cell: (/** @type {Row} */ row) => sparkline(totalOf(row).timeline) ?? "–" }] : []),
  ];
}

/** @param {TimeRange} range @returns {Column<{flow: Flow}>} */
export function stateColumn(range) {
  return { title: range.isLive ? "Last 15 s" : "State", cell: edgeBadges, order: ({ flow }) => severityOf(flow) };
}

/** @param {{flow: Flow}[]} rows @param {TimeRange} range @returns {Column<{flow: Flow}>[]} */
export function flowColumns(rows, range) {
  return [
    {
      title: range.isLive ? "Rate, 15 s" : "Mean rate",
      class: "numeric minor",
      cell: ({ flow }) => (flow.tcp && flow.open ? `${flow.open} open` : rate(flow.rate.requests)),
      order: ({ flow }) => flow.rate.requests,
    },
    ...totalColumns(rows, ({ flow }) => flow.total),
  ];
}

/** The totals of a range, each with its plot. @param {Totals} total */
export function figures({ calls, failed, refused, tries, waiting, p50Ms, p99Ms, timeline }) {
  const aside = (/** @type {string} */ text) => h("span", { class: "muted" }, ` ${text}`);
  const hasWaited = waiting > 0 || timeline?.points.some((point) => point[5] > 0);
  return [
    figure("Calls", count(calls), plot(timeline, SERIES.calls)),
    figure("Failed or refused", [count(failed + refused), calls > 0 && aside(percent(failed + refused, calls))], plot(timeline, SERIES.failedShare)),
    p99Ms !== undefined && figure("Latency, p99", [duration(p99Ms), aside(`median ${duration(p50Ms)}`)], plot(timeline, SERIES.latency)),
    tries > calls && figure("Retried tries", [count(tries - calls), calls > 0 && aside(`${(tries / calls).toFixed(2)} tries per call`)], plot(timeline, SERIES.retries)),
    hasWaited && figure("Waiting for 2 s or more", count(waiting), plot(timeline, SERIES.waiting)),
  ];
}

/** @param {{silent: string[], silentServers?: string[]}} response */
export function silenceNotice({ silent, silentServers = [] }) {
  return (silent.length > 0 || silentServers.length > 0) && notice("warn", "Some calls may be missing.",
    silentServers.length > 0 && [`The server ${someOf(silentServers)} does not answer; see `, link("#/servers", "Servers"), ". "],
    silent.length > 0 && `No report from ${someOf(silent)}. These hosts are away or slow, or their agents need an upgrade. Their calls show as far as the other end reports them.`);
}

/** @param {MeshTraffic} traffic */
export function gapNotices(traffic) {
  return [
    silenceNotice(traffic),
    gapsNotice(traffic.period),
    traffic.incomplete && notice("warn", "Some edges are missing.", "There are more than are kept. The agents' metrics have all of them."),
  ];
}
