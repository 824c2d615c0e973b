// The TCP connections of a service, against what was usual. weft does not read what they carry, so
// a database that turns its clients away shows only in their duration and size.
import { h } from "../lib/dom.js";
import { idOf } from "../lib/flow.js";
import { bytes, duration, moment, rate } from "../lib/format.js";
import { countsFilter, findingsInForce, loadCounts, secondsOf } from "../lib/traffic.js";
import { card, table } from "./blocks.js";
import { partyLink } from "./traffic.js";

const RECENT_S = 60;
const USUAL_S = 3600;
/** The server widens a range to steps of this length. */
const STEP_S = 10;
const FIRST_ROWS = 10;

/** @typedef {{period: Period, rows: Map<string, CountsRow>}} Sample the rows by the id of their call */
/** @typedef {{calls: Call[], now: Sample, usual: Sample}} Connections */

/** @param {TimeRange} range @param {Party} service @returns {Promise<Sample>} */
async function loadSample(range, service) {
  const parts = await Promise.all(["service", "caller"].map((end) => loadCounts(range, { by: "caller,service", [end]: countsFilter(service) })));
  const rows = parts.flatMap((part) => part.rows).flatMap((row) => (row.caller && row.service ? [/** @type {const} */ ([`${idOf(row.caller)} ${idOf(row.service)}`, row])] : []));
  return { period: parts[0], rows: new Map(rows) };
}

/**
 * The last minute, or a range of the past, and the hour before it or before one of the ends began to stand out.
 * @param {MeshTraffic} traffic @param {Party} service
 * @returns {Promise<Connections | undefined>}
 */
export async function loadConnections({ calls: all, range, period, findings: found }, service) {
  const calls = all.filter((call) => call.flow.tcp);
  if (calls.length === 0) return undefined;
  const ends = new Set(calls.flatMap((call) => [idOf(call.from), idOf(call.to)]));
  const findings = findingsInForce(found, range).filter((finding) => finding.service && ends.has(idOf(finding.service)));
  const start = range.isLive ? Date.parse(period.to) / 1000 - RECENT_S : Number(range.query.from);
  const began = Math.min(...findings.map((finding) => Date.parse(finding.since) / 1000), findings.length && range.isLive ? Infinity : start);
  const end = Math.max(USUAL_S, Math.floor(began / STEP_S - 1) * STEP_S);
  const [now, usual] = await Promise.all([
    loadSample(range.isLive ? { ...range, query: { last: `${RECENT_S / 60}m` } } : range, service),
    loadSample({ isLive: false, seconds: USUAL_S, query: { from: String(end - USUAL_S), to: String(end) } }, service),
  ]);
  return { calls, now, usual };
}

/** @param {Connections | undefined} connections */
export function connectionsCard(connections) {
  if (!connections) return undefined;
  const { calls, now, usual } = connections;
  /** @param {string} title @param {(row: Required<CountsRow>, seconds: number) => string} format @returns {Column<Call>} */
  const column = (title, format) => {
    const valueIn = (/** @type {Sample} */ { period, rows }, /** @type {Call} */ call) => {
      const row = rows.get(call.id);
      return row?.connections ? format(/** @type {Required<CountsRow>} */ (row), secondsOf(period)) : undefined;
    };
    return { title, class: "numeric", cell: (call) => [valueIn(now, call) ?? "–", valueIn(usual, call) && h("div", { class: "muted" }, `before: ${valueIn(usual, call)}`)] };
  };
  /** @type {Column<Call>[]} */
  const columns = [
    { title: "Connection", class: "wraps", cell: (call) => [partyLink(call.from), " → ", partyLink(call.to)] },
    { title: "Open", class: "numeric", cell: (call) => (call.flow.isPast ? "–" : call.flow.open) },
    column("Ended", (row, seconds) => rate(row.connections / seconds)),
    column("Mean duration", (row) => duration(row.connectionMs / row.connections)),
    column("To the server", (row) => bytes(row.bytesReceived / row.connections)),
    column("From the server", (row) => bytes(row.bytesSent / row.connections)),
  ];
  return card("TCP connections", table("TCP connections", columns, calls, (call) => call.id, FIRST_ROWS),
    h("span", { class: "period" }, `from ${moment(now.period.from)}; before: the hour up to ${moment(usual.period.to)}`));
}
