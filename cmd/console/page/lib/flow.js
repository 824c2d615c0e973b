// Sums and judges the traffic of edges (/v1/traffic).
import { atMost, percent, rate } from "./format.js";

const TROUBLE_SHARE = 0.01;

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

/** @param {Minute[]} minutes of several edges @returns {Minute} */
function sumMinute(minutes) {
  const known = minutes.filter((minute) => minute !== null);
  if (known.length === 0) return null;
  const total = (/** @type {number} */ i) => known.reduce((sum, minute) => sum + minute[i], 0);
  const ms = known.reduce((sum, minute) => sum + minute[0] * minute[3], 0);
  return [total(0), total(1), total(2), total(0) ? ms / total(0) : 0];
}

/** @param {Flow[]} flows @returns {Flow} */
export function sumFlows(flows) {
  if (flows.length === 1) return flows[0];
  const histories = flows.flatMap((flow) => (flow.history ? [flow.history] : []));
  return {
    tcp: flows.length > 0 && flows.every((flow) => flow.tcp),
    open: flows.reduce((sum, flow) => sum + flow.open, 0),
    rate: sumCounts(flows.map((flow) => flow.rate)),
    hour: sumCounts(flows.map((flow) => flow.hour)),
    latency: flows.flatMap((flow) => flow.latency),
    history: histories[0]?.map((_, i) => sumMinute(histories.map((history) => history[i]))),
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
export function quantile(flow, share) {
  const buckets = flow.latency.toSorted((a, b) => a[0] - b[0]);
  let left = share * buckets.reduce((sum, [, n]) => sum + n, 0);
  return buckets.find(([, n]) => (left -= n) <= 1e-9)?.[0];
}

/** @param {Flow} flow @returns {{state: "refused" | "failing" | "ok" | "idle", tone: Tone, text: string}} */
export function judge(flow) {
  const { requests, failed, refused } = flow.rate;
  if (failed + refused > TROUBLE_SHARE * requests) {
    return refused > failed
      ? { state: "refused", tone: "bad", text: `${percent(refused, requests)} refused` }
      : { state: "failing", tone: "bad", text: `${percent(failed, requests)} failed` };
  }
  return requests > 0 || flow.open > 0
    ? { state: "ok", tone: "good", text: "OK" }
    : { state: "idle", tone: "plain", text: "idle" };
}

/** Does a service of the mesh get calls without mutual TLS? @param {Call} edge */
export function isPlaintext({ from, to, flow }, period = /** @type {"rate" | "hour"} */ ("rate")) {
  if (to.kind !== "service") return false;
  return flow[period].plaintext > 0 || (from.kind === "address" && flow.open > 0);
}

/** @param {Flow} flow */
export function describeLoad(flow) {
  if (flow.tcp) return `TCP · ${flow.open > 0 || flow.rate.requests === 0 ? `${flow.open} open` : rate(flow.rate.requests)}`;
  const p95 = quantile(flow, 0.95);
  return p95 === undefined ? rate(flow.rate.requests) : `${rate(flow.rate.requests)} · ${atMost(p95)}`;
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

/** The filter of /v1/requests that selects the calls to a service. @param {Party} party */
export function requestFilter(party) {
  return party.namespace && !party.name.includes(".") ? `${party.name}.${party.namespace}` : party.name;
}
