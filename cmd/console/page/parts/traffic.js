// What the map and the views of services show of traffic.
import { h } from "../lib/dom.js";
import { isPlaintext, judge, nameOf, quantile } from "../lib/flow.js";
import { atMost, count, duration, percent, plural, rate, someOf } from "../lib/format.js";
import { to } from "../lib/route.js";
import { badge, figure, link, notice } from "./blocks.js";
import { icon } from "./icons.js";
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

/** @param {Flow} flow */
export function stateBadge(flow) {
  const { state, tone, text } = judge(flow);
  return badge(tone, text, state === "refused" ? state : tone);
}

/** @param {Call} edge */
export function edgeBadges(edge) {
  return [stateBadge(edge.flow), isPlaintext(edge) && [" ", badge("warn", "plaintext", "plaintext")]];
}

/** @param {{kind: string, instances?: number, serving?: number}} service @returns {[Tone, string]} */
export function healthOf({ kind, instances = 0, serving = 0 }) {
  if (instances === 0) return kind === "external" ? ["plain", "outside the mesh"] : ["warn", "no instance"];
  if (serving === instances) return ["good", plural(instances, "instance")];
  return [serving === 0 ? "bad" : "warn", `${serving} of ${instances} serving`];
}

/** @type {Column<{flow: Flow}>[]} */
export const FLOW_COLUMNS = [
  { title: "Rate", class: "numeric", cell: ({ flow }) => (flow.tcp && flow.open ? `${flow.open} open` : rate(flow.rate.requests)) },
  { title: "p50", class: "numeric", cell: ({ flow }) => atMost(quantile(flow, 0.5)) },
  { title: "p95", class: "numeric", cell: ({ flow }) => atMost(quantile(flow, 0.95)) },
  { title: "Calls, 1 h", class: "numeric", cell: ({ flow }) => count(flow.hour.requests) },
  { title: "Failed, 1 h", class: "numeric", cell: ({ flow }) => (flow.hour.requests ? percent(flow.hour.failed + flow.hour.refused, flow.hour.requests) : "–") },
  { title: "Rate, 1 h", cell: ({ flow }) => sparkline(flow.history) ?? "–" },
];

/** The history has only means, so the mean stands above its plot. @param {Flow} flow */
function latencyFigure(flow) {
  const p95 = quantile(flow, 0.95);
  if (!flow.history) return figure("Latency, p95", atMost(p95));
  const latest = flow.history.slice(-2).findLast((minute) => minute?.[0]);
  return figure("Mean latency, latest minute", [duration(latest?.[3]), p95 !== undefined && h("span", { class: "muted" }, ` p95 now ${atMost(p95)}`)],
    plot(flow.history, SERIES.latency));
}

/** Rate, failures and latency, each with its plot. @param {Flow} flow */
export function figures(flow) {
  const { requests, failed, refused } = flow.rate;
  return [
    figure(flow.tcp ? "Connections that end" : "Requests", rate(requests), plot(flow.history, SERIES.requests)),
    figure("Failed or refused", requests ? percent(failed + refused, requests) : "–", plot(flow.history, SERIES.failedShare)),
    flow.tcp ? figure("Open connections", count(flow.open)) : latencyFigure(flow),
  ];
}

/** @param {{silent: string[], silentServers?: string[]}} response */
export function silenceNotice({ silent, silentServers = [] }) {
  return (silent.length > 0 || silentServers.length > 0) && notice("warn", "Some calls may be missing.",
    silentServers.length > 0 && [`The server ${someOf(silentServers)} does not answer; see `, link("#/servers", "Servers"), ". "],
    silent.length > 0 && `No report from ${someOf(silent)}. These hosts are away or slow, or their agents need an upgrade. Their calls show as far as the other end reports them.`);
}

/** @param {Traffic} traffic */
export function gapNotices(traffic) {
  return [
    silenceNotice(traffic),
    traffic.incomplete && notice("warn", "Some edges are missing.", "There are more than are kept. The agents' metrics have all of them."),
  ];
}
