// The zones of a mesh, and the calls between them. A service spans zones, so these calls are summed
// from those between hosts.
import { getRecent } from "../lib/api.js";
import { groupBy } from "../lib/flow.js";
import { loadCounts, pastFlow } from "../lib/traffic.js";

const PLACES_MS = 60000;
const NO_ZONE = "no zone";

/** @typedef {{zones: MeshService[], byHost: Map<string, string>}} Places */

/** @param {Instance} instance */
function zoneOf({ locality }) {
  return locality?.split("/").slice(0, 2).join("/") || NO_ZONE;
}

/** @returns {Promise<Places>} */
export async function loadPlaces() {
  /** @type {{items: {endpoints: {workloads?: Instance[]}}[]}} */
  const { items } = await getRecent("/v1/endpoints", PLACES_MS);
  const instances = items.flatMap((item) => item.endpoints.workloads ?? []).filter((instance) => instance.host);
  const zones = [...groupBy(instances, zoneOf)].map(([name, own]) =>
    ({ kind: "zone", name, instances: own.length, serving: own.filter((i) => !i.withdrawn && !i.lastResort).length }));
  return { zones, byHost: new Map(instances.map((instance) => [instance.host ?? "", zoneOf(instance)])) };
}

/** One call for each pair of hosts, in the last minute or in a range of the past. @param {Places} places @param {TimeRange} range @returns {Promise<Call[]>} */
export async function loadZoneCalls({ byHost }, range) {
  const counts = await loadCounts(range.isLive ? { ...range, query: { last: "1m" } } : range, { by: "host,instance" });
  const zoneAt = (host = "") => ({ kind: "zone", name: byHost.get(host.replace(/:\d+$/, "")) ?? NO_ZONE });
  return counts.rows.map((row) => ({ id: `${row.host} ${row.instance}`, from: zoneAt(row.host), to: zoneAt(row.instance), flow: pastFlow(row, counts) }));
}
