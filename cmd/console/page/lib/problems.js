// The problems of a mesh with their remedies, from /v1/status, as `weft status` lists them.
import { commandLine, relative, sentence } from "./format.js";

const NEW_MS = 15 * 60 * 1000;

/** A host that has just joined has had no time to start its agent, and no caller misses it. @param {Host} host */
function isNew({ state, connected, services, joined }) {
  return state === "active" && !connected && services.length === 0 && Date.now() - Date.parse(joined) < NEW_MS;
}

/** @param {Host} host @returns {[Tone, string]} */
export function conditionOf(host) {
  if (host.state === "pending") return ["info", "awaits approval"];
  if (host.state !== "active") return ["plain", host.state];
  if (host.unknown) return ["warn", "unknown"];
  if (host.retired) return ["good", "retired"];
  if (isNew(host)) return ["warn", "new, not connected"];
  if (!host.connected) return host.awaited ? ["warn", "awaited"] : ["bad", "away"];
  if (problemsOfHost(host).some((problem) => problem.tone === "bad")) return ["bad", "problem"];
  if (!host.inSync && !host.syncUnknown) return ["warn", "behind"];
  return host.withdrawn.length > 0 ? ["warn", "withdrawn"] : ["good", "OK"];
}

/** @param {{problems?: string[], problemCodes?: string[], notes?: string[]}} source @returns {Omit<Problem, "where">[]} */
function reported({ problems = [], problemCodes = [], notes = [] }) {
  return [
    ...problems.map((text, i) => ({ tone: /** @type {Tone} */ ("bad"), code: problemCodes[i], text: sentence(text) })),
    ...notes.map((text) => ({ tone: /** @type {Tone} */ ("info"), text: sentence(text) })),
  ];
}

/** @param {Host} host @returns {Problem[]} */
export function problemsOfHost(host) {
  if (host.retired) return [];
  const found = host.state === "active" ? reported(host) : [];
  /** @param {Tone} tone @param {string} text @param {string} [remedy] */
  const add = (tone, text, remedy) => found.push({ tone, text: sentence(text), remedy });

  if (host.state === "pending") add("info", "This host awaits approval", `An administrator can approve it on its page, or with ${commandLine(["host", "approve", host.name])}`);
  if (host.unknown) {
    add("warn", "It may be connected to a server that does not answer", "See Servers.");
  } else if (isNew(host)) {
    add("warn", `It joined ${relative(host.joined)}, and its agent is not connected`, "If this lasts, run systemctl status weft-agent there.");
  } else if (host.state === "active" && !host.connected && host.awaited) {
    add("warn", "It has not connected since the server started", "Traffic goes on. Agents try again every 15 seconds.");
  } else if (host.state === "active" && !host.connected) {
    add(
      "bad",
      `Its agent is away${host.lastSeen ? `, last seen ${relative(host.lastSeen)}` : ""}${host.services.length ? ` (endpoints: ${host.endpoints})` : ""}`,
      `Run systemctl status weft-agent and weft doctor there. If the machine is gone: ${commandLine(["host", "remove", host.name])}`,
    );
  }
  if (host.refused) {
    add("bad", `It refuses the newest revision: ${host.refused}`, "It keeps the one before. Correct the document, or upgrade the agent.");
  }
  for (const s of host.refusedServices ?? []) add("bad", `The service ${s.namespace}/${s.name} is refused: ${s.detail}`);
  if (!host.problemCodes?.includes("label-not-granted")) host.refusedLabels?.forEach((text) => add("bad", text));
  if (host.rival) {
    add("bad", `Two machines have its identity: ${host.source} and ${host.rival}`, "Let the copy join anew with a new token.");
  }
  return found.map((problem) => ({ ...problem, where: host.name, host: host.name }));
}

/** The most severe come first. @param {Status} status @returns {Problem[]} */
export function problemsOf(status) {
  const order = ["bad", "warn", "info"];
  const own = reported(status).map((problem) => ({ ...problem, where: "server" }));
  return [...own, ...status.hosts.flatMap(problemsOfHost)].sort((a, b) => order.indexOf(a.tone) - order.indexOf(b.tone));
}
