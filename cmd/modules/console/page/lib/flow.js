// Sums and judges the traffic of edges (lib/traffic.js).
import { atMost, count, duration, percent, plural, rate } from "./format.js";

const TROUBLE_SHARE = 0.01;

/** @type {Totals} */
export const NO_TOTALS = { calls: 0, failed: 0, refused: 0, clientErrors: 0, tries: 0, waiting: 0 };

/** By the kind of a finding. @type {Record<string, string>} */
export const FINDING_WORDS = {
  failing: "failing", waiting: "waiting", rejected: "rejected", instance: "bad instance", "slow-instance": "slow instance",
  slow: "slow", path: "bad path", retries: "retries", limit: "limit reached", clock: "clock", avoided: "avoided instance",
  silent: "no calls", surge: "surge", zone: "zone", host: "host", connections: "turned away",
};

/** @param {Counts[]} list @returns {Counts} */
function sumCounts(list) {
  const sum = { requests: 0, failed: 0, refused: 0, plaintext: 0 };
  for (const counts of list) {
    sum.requests += counts.requests;
    sum.failed += counts.failed;
    sum.refused += counts.refused;
    sum.plaintext += counts.plaintext;
  }
  return sum;
}

/** A percentile of several edges is at most the greatest of theirs. @param {Totals[]} list @returns {Totals} */
function sumTotals(list) {
  const sum = (/** @type {"calls" | "failed" | "refused" | "clientErrors" | "tries" | "waiting"} */ name) => list.reduce((n, total) => n + total[name], 0);
  const most = (/** @type {"p50Ms" | "p99Ms"} */ name) =>
    list.reduce((ms, total) => (total[name] === undefined ? ms : Math.max(ms ?? 0, total[name])), /** @type {number | undefined} */ (undefined));
  return {
    calls: sum("calls"), failed: sum("failed"), refused: sum("refused"), clientErrors: sum("clientErrors"), tries: sum("tries"), waiting: sum("waiting"),
    p50Ms: most("p50Ms"), p99Ms: most("p99Ms"),
  };
}

/** @param {Flow[]} flows @returns {Flow} */
export function sumFlows(flows) {
  if (flows.length === 1) return flows[0];
  return {
    tcp: flows.length > 0 && flows.every((flow) => flow.tcp),
    isPast: flows.some((flow) => flow.isPast),
    open: flows.reduce((sum, flow) => sum + flow.open, 0),
    waiting: flows.reduce((sum, flow) => sum + flow.waiting, 0),
    rate: sumCounts(flows.map((flow) => flow.rate)),
    hour: sumCounts(flows.map((flow) => flow.hour)),
    latency: flows.flatMap((flow) => flow.latency),
    total: sumTotals(flows.map((flow) => flow.total)),
  };
}

/** @template T @param {T[]} items @param {(item: T) => string} keyOf @returns {Map<string, T[]>} */
export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (groups.has(key)) groups.get(key).push(item);
    else groups.set(key, [item]);
  }
  return groups;
}

/** The time within which that share of the requests has ended. @param {Flow} flow @param {number} share */
function quantile(flow, share) {
  const buckets = flow.latency.toSorted((a, b) => a[0] - b[0]);
  let left = share * buckets.reduce((sum, [, n]) => sum + n, 0);
  return buckets.find(([, n]) => (left -= n) <= 1e-9)?.[0];
}

/** @typedef {{state: "refused" | "failing" | "waiting" | "ok" | "idle", tone: Tone, text: string, brief?: string}} Verdict */

/** @param {number} calls @param {{failed: number, refused: number}} counts @returns {Verdict | undefined} */
function failureOf(calls, { failed, refused }) {
  if (failed + refused <= TROUBLE_SHARE * calls) return undefined;
  return refused > failed
    ? { state: "refused", tone: "bad", text: `${percent(refused, calls)} refused` }
    : { state: "failing", tone: "bad", text: `${percent(failed, calls)} failed` };
}

/** Red is for what fails now, and amber for what has failed in the range or what the server has found. @param {Flow} flow @returns {Verdict} */
export function judge({ rate: now, total, tcp, open, waiting, findings = [], failingParts, isPast, isService }) {
  const has = (/** @type {string} */ kind) => findings.some((finding) => finding.kind === kind);
  // An incident of a service says nothing about those of its edges that have no such calls.
  /** @type {Record<string, boolean>} */
  const isSpared = { failing: total.failed + total.refused === 0, waiting: true };
  const own = findings.filter(({ kind }) => isService || !isSpared[kind]);
  const other = own.find(({ severity }) => severity === "error") ?? own[0];
  const state = now.requests > 0 || open > 0 || waiting > 0 ? "ok" : "idle";
  const [failure, earlier] = [failureOf(now.requests, now), failureOf(total.calls, total)];
  if (failure) return failure;
  if (has("waiting") && waiting > 0) return { state: "waiting", tone: "bad", text: `${count(waiting)} waiting` };
  if (has("connections")) return { state: "failing", tone: "bad", text: FINDING_WORDS.connections };
  if (failingParts) return { state: "failing", tone: "bad", text: `${plural(failingParts, "edge")} failing` };
  if (has("failing") && state === "idle" && earlier) return earlier; // its calls are rare
  if (isPast && other?.severity === "error") return { state: "failing", tone: "bad", text: FINDING_WORDS[other.kind] ?? other.kind };
  if (other && (other.kind !== "failing" || !earlier)) return { state, tone: "warn", text: FINDING_WORDS[other.kind] ?? other.kind };
  if (earlier) return { state, tone: "warn", text: `${earlier.text} earlier`, brief: "failed earlier" };
  if (total.calls > 0 && total.clientErrors === total.calls) return { state, tone: "warn", text: "only 4xx" };
  if (waiting > 0) return { state, tone: "info", text: `${count(waiting)} waiting` };
  if (state === "ok" && tcp) return { state, tone: "plain", text: "connects" }; // what it answers is not seen
  return state === "ok" ? { state, tone: "good", text: "OK" } : { state, tone: "plain", text: "idle" };
}

/** Is all that the server has found about these calls explained by another service? @param {Flow} flow */
export function isVictim({ findings = [] }) {
  return findings.length > 0 && findings.every((finding) => finding.causedBy !== undefined);
}

/** All calls of one service. It fails if one of them does, however small. @param {Flow[]} flows @param {TrafficFinding[]} findings those in force about it @param {TimeRange} range @returns {Flow} */
export function serviceFlow(flows, findings, range) {
  const failingParts = flows.filter((flow) => judge(flow).tone === "bad").length;
  return { ...sumFlows(flows), isService: true, isPast: !range.isLive, failingParts, findings };
}

/** A number by which the worst come first: by state, then causes before victims, and then by the calls that are affected. @param {Flow} flow */
export function severityOf(flow) {
  const rank = ["warn", "bad"].indexOf(judge(flow).tone) + 1;
  const affected = flow.total.failed + flow.total.refused + flow.waiting;
  return rank && 2 * rank + Number(!isVictim(flow)) + affected / (affected + 1);
}

/** Does a service of the mesh get calls without mutual TLS? @param {{from: Party, to: Party, flow: Flow}} edge */
export function isPlaintext({ from, to, flow }, period = /** @type {"rate" | "hour"} */ ("rate")) {
  if (to.kind !== "service") return false;
  return flow[period].plaintext > 0 || (from.kind === "address" && flow.open > 0);
}

/** @param {Flow} flow */
export function describeLoad(flow) {
  if (flow.tcp) return `TCP · ${flow.open > 0 || flow.rate.requests === 0 ? `${flow.open} open` : rate(flow.rate.requests)}`;
  const ms = flow.isPast ? flow.total.p99Ms : quantile(flow, 0.95);
  return ms === undefined ? rate(flow.rate.requests) : `${rate(flow.rate.requests)} · ${flow.isPast ? duration(ms) : atMost(ms)}`;
}

/** @param {Party} party */
export function idOf(party) {
  return `${party.kind}:${party.namespace ?? ""}/${party.name}`;
}

/** @param {Party} party */
export function nameOf(party) {
  const isShort = !party.namespace || party.namespace === "default" || party.name.includes(".");
  return isShort ? party.name : `${party.name}.${party.namespace}`;
}

/** SERVICE[:PORT]; more than one colon is an IPv6 address. @param {string} text @returns {[string, string | undefined]} */
export function splitPort(text) {
  const [, service, port] = text.match(/^([^:]+|\[.+\]):(\d+)$/) ?? [];
  return [service ?? text, port];
}

/** The filter of /v1/requests that selects the calls to a service. @param {Party} party */
export function requestFilter(party) {
  return party.namespace && !party.name.includes(".") ? `${party.name}.${party.namespace}` : party.name;
}
