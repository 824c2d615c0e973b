// The state of the mesh, as far as the caller may read it.
import { getRecent } from "./api.js";
import { caller } from "./session.js";

/** Who reads only its own namespaces gets their hosts and incidents. @param {number} [ms] as for getRecent() @returns {Promise<MeshState>} */
export async function loadStatus(ms) {
  if (!caller.readOwn) return getRecent("/v1/status", ms);
  /** @type {[{items: Host[]}, Findings]} */
  const [hosts, findings] = await Promise.all([getRecent("/v1/hosts", ms), getRecent("/v1/traffic/findings?last=1m", ms)]);
  return { hosts: hosts.items, traffic: findings.items.filter((finding) => finding.active) };
}

/** The instances that callers are sent to although their programs do not listen, as NAMESPACE/NAME[@INSTANCE]. @param {Host} host */
export function stoppedOf({ connected, notListening = [], withdrawn }) {
  return connected ? notListening.filter((key) => !withdrawn.some((w) => w.name === key)) : [];
}
