// Loads the traffic of a time range. /v1/traffic has the present, and /v1/traffic/counts the range.
import { get } from "./api.js";
import { groupBy, idOf, NO_TOTALS, sumFlows } from "./flow.js";
import { loadStatus, stoppedOf } from "./status.js";

const POINTS = 60;
const STATUS_MS = 15000;
const MOST_ROWS = 20000;
/** The server's limit for rows with a series. */
const MOST_PLOTS = 200;

/** The value of the filters `caller` and `service`. @param {{namespace?: string, name: string}} party */
export function countsFilter({ namespace, name }) {
  return namespace ? `${namespace}/${name}` : name;
}

/** @param {{from: string, to: string}} period */
export function secondsOf({ from, to }) {
  return Math.max(1, (Date.parse(to) - Date.parse(from)) / 1000);
}

/** Does the range lie outside the history? @param {Period} period */
export function isUnknown({ from, to }) {
  return Date.parse(to) <= Date.parse(from);
}

/**
 * @param {TimeRange} range @param {import("./api.js").Parameters} query
 * @param {Period} [history] asks for series, with a step that suits the time that is kept
 * @returns {Promise<CountsResponse>}
 */
export async function loadCounts(range, query, history) {
  const step = history && `${Math.ceil(Math.min(range.seconds, secondsOf(history)) / POINTS)}s`;
  /** @type {CountsResponse} */
  const counts = await get("/v1/traffic/counts", { ...range.query, step, limit: step ? MOST_PLOTS : MOST_ROWS, ...query });
  for (const row of counts.rows) row.timeline = row.series && { period: counts, points: row.series };
  return counts;
}

/** A live view also has those of the last day, so that it shows an incident that is over. @param {TimeRange} range @returns {Promise<Findings>} */
export function loadFindings(range) {
  return get("/v1/traffic/findings", range.isLive && range.seconds < 86400 ? { last: "24h" } : range.query);
}

/** The findings that hold now, or else those of the range. @param {Findings} findings @param {TimeRange} range */
export function findingsInForce(findings, range) {
  return findings.items.filter((finding) => finding.active || !range.isLive);
}

/** By the id of each service that a finding names, as the one called or as the caller. @param {TrafficFinding[]} findings */
export function findingsByService(findings) {
  const ends = findings.flatMap((finding) => [finding.service, finding.caller].flatMap((party) => (party ? [{ id: idOf(party), finding }] : [])));
  return new Map([...groupBy(ends, (end) => end.id)].map(([id, group]) => [id, [...new Set(group.map((end) => end.finding))]]));
}

/** The server counts an instance as serving until a health check fails. @param {MeshService[]} services @param {Host[]} hosts */
function withoutStopped(services, hosts) {
  const stopped = groupBy(hosts.flatMap(stoppedOf), (key) => key.split("@")[0]);
  return services.map((s) => ({ ...s, serving: Math.max(0, s.serving - (stopped.get(countsFilter(s))?.length ?? 0)) }));
}

/** @param {{from: Party, to: Party}} call */
function pairOf({ from, to }) {
  return `${idOf(from)} ${idOf(to)}`;
}

/** A range in the past has no present; its mean rates stand in. @param {Totals} total @param {Period} period @returns {Flow} */
export function pastFlow(total, period) {
  const seconds = secondsOf(period);
  const rate = { requests: total.calls / seconds, failed: total.failed / seconds, refused: total.refused / seconds, plaintext: 0 };
  return { ...sumFlows([]), isPast: true, rate, total, waiting: total.waiting, tcp: total.calls > 0 && total.meanMs === undefined };
}

/**
 * One call for each pair of caller and service.
 * @param {Edge[]} edges @param {CountsRow[]} rows @param {TrafficFinding[]} findings @param {TimeRange} range @param {Period} period
 * @returns {Call[]}
 */
export function joinCalls(edges, rows, findings, range, period) {
  const present = groupBy(range.isLive ? edges : [], pairOf);
  const counted = new Map(rows.flatMap((row) => (row.caller && row.service ? [[pairOf({ from: row.caller, to: row.service }), row]] : [])));
  const byService = groupBy(findings, (finding) => (finding.service ? idOf(finding.service) : ""));
  return [...new Set([...present.keys(), ...counted.keys()])].sort().map((id) => {
    const [group = [], row] = [present.get(id), counted.get(id)];
    const [from, to] = /** @type {Party[]} */ ([row?.caller ?? group[0].from, row?.service ?? group[0].to]);
    const total = row ?? NO_TOTALS;
    const flow = range.isLive ? sumFlows(group.map((edge) => ({ ...edge, waiting: edge.waiting ?? 0, total: NO_TOTALS }))) : pastFlow(total, period);
    const own = byService.get(idOf(to))?.filter((f) => !f.caller || idOf(f.caller) === idOf(from));
    return { id, from, to, flow: { ...flow, total, findings: own } };
  });
}

/**
 * The calls of the mesh, of a namespace, or to and from one service.
 * @param {TimeRange} range @param {{namespace?: string, focus?: string}} scope @param {number} mostPlots with more edges, none has a series
 * @returns {Promise<MeshTraffic>}
 */
export async function loadTraffic(range, { namespace, focus }, mostPlots) {
  /** @type {[Traffic, Findings, MeshState]} */
  const [traffic, findings, status] = await Promise.all([get("/v1/traffic", { namespace, service: focus }), loadFindings(range), loadStatus(STATUS_MS)]);
  const name = focus && countsFilter({ namespace, name: focus });
  const load = (/** @type {Period | undefined} */ history) =>
    Promise.all((name ? [{ service: name }, { caller: name }] : [{}]).map((filter) => loadCounts(range, { by: "caller,service", ...filter }, history)));
  const hasPlots = mostPlots > 0 && traffic.edges.length <= mostPlots && (!namespace || Boolean(focus));
  let counts = await load(hasPlots ? findings : undefined);
  if (hasPlots && counts.some((part) => part.omitted > 0)) counts = await load(undefined);
  const rows = counts.flatMap((part) => part.rows).filter((row) => !namespace || [row.caller?.namespace, row.service?.namespace].includes(namespace));
  return {
    range,
    findings,
    period: counts[0],
    since: traffic.since,
    services: withoutStopped(traffic.services, status.hosts),
    calls: joinCalls(traffic.edges, rows, findingsInForce(findings, range), range, counts[0]),
    silent: range.isLive ? traffic.silent : [],
    silentServers: range.isLive ? traffic.silentServers : [],
    incomplete: traffic.incomplete || counts.some((part) => part.omitted > 0),
  };
}
