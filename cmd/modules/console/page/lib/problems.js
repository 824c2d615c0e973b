// The problems of a mesh with their remedies, from /v1/status, as `weft status` lists them.
import { commandLine, relative, sentence } from "./format.js";
import { stoppedOf } from "./status.js";

/** How the server's conditions look. Those that usually pass by themselves are yellow. @type {Record<string, [Tone, string]>} */
const CONDITIONS = {
  ok: ["good", "OK"], retired: ["good", "retired"], off: ["info", "shut down"], pending: ["info", "awaits approval"],
  unknown: ["warn", "unknown"], awaited: ["warn", "awaited"], behind: ["warn", "behind"],
};

/** @param {Host} host @returns {[Tone, string]} */
export function conditionOf(host) {
  const { verdict: { well, condition, reasons }, withdrawn } = host;
  if (condition === "ok" && stoppedOf(host).length > 0) return ["bad", stoppedOf(host).length < host.services.length ? "partly serving" : "not serving"];
  if (condition === "ok" && withdrawn.some((w) => w.reason !== "standby")) return ["warn", "withdrawn"];
  if (condition === "away" && reasons.includes("new")) return ["bad", "new, not connected"];
  return CONDITIONS[condition] ?? [well ? "plain" : "bad", condition];
}

/** @param {{problems?: string[], problemCodes?: string[], notes?: string[], restarting?: boolean}} source @returns {Omit<Problem, "where">[]} */
function reported({ problems = [], problemCodes = [], notes = [], restarting }) {
  return [
    ...problems.map((text, i) => ({ tone: /** @type {Tone} */ (restarting ? "info" : "bad"), code: problemCodes[i], text: sentence(text) })),
    ...notes.map((text) => ({ tone: /** @type {Tone} */ ("info"), text: sentence(text) })),
  ];
}

/** What callers do with the instances of a host that is away. @param {Host} host */
function useOfInstances({ endpoints }) {
  if (endpoints === "in use") return "its instances still get calls";
  return ["withdrawn", "removed"].includes(endpoints) ? "its instances get no calls" : "its instances get calls only if no others can";
}

/** Puts the server's reasons into words, and adds what the agent reports. @param {Host} host @returns {Problem[]} */
export function problemsOfHost(host) {
  const { condition, reasons } = host.verdict;
  // An agent's note of a drain names the command for its own machine, so it is written anew.
  const drains = host.noteCodes?.includes("drain") ? host.drains?.filter((d) => d.state !== "returning") ?? [] : [];
  const found = reported({ ...host, notes: host.notes?.filter((_, i) => drains.length === 0 || host.noteCodes?.[i] !== "drain") });
  /** @param {Tone} tone @param {string} text @param {string} [remedy] */
  const add = (tone, text, remedy) => found.push({ tone, text: sentence(text), remedy });

  for (const { name, since } of drains) {
    const service = name === "*" ? [] : [name];
    add("info", `A drain of ${service[0] ?? "all its services"} began ${relative(since)}`,
      `An administrator can end the drain on the host's page, or with ${commandLine(["host", "undrain", host.name, ...service])}`);
  }
  for (const key of stoppedOf(host)) add("warn", `No program listens at the port of ${key}`, "Start it, or drain the service.");
  if (condition === "pending") add("info", "This host awaits approval", `An administrator can approve it on its page, or with ${commandLine(["host", "approve", host.name])}`);
  if (condition === "off") add("info", "Its machine was shut down", `If it is gone for good: ${commandLine(["host", "remove", host.name])}`);
  if (reasons.includes("unknown")) {
    add("warn", "It may be connected to a server that does not answer", "See Servers.");
  } else if (condition === "awaited") {
    add("warn", "It has not connected since the server started", "Traffic goes on. Agents try again every 10 seconds.");
  } else if (reasons.includes("new")) {
    add("bad", `It joined ${relative(host.joined)}, and its agent is not connected`, "If this lasts, run systemctl status weft-agent there.");
  } else if (reasons.includes("away")) {
    add(
      "bad",
      `Its agent is away${host.lastSeen ? `, last seen ${relative(host.lastSeen)}` : ""}${host.services.length ? `; ${useOfInstances(host)}` : ""}`,
      `Run systemctl status weft-agent and weft doctor there. If the machine is gone: ${commandLine(["host", "remove", host.name])}`,
    );
  }
  if (reasons.includes("behind")) add("warn", "It has not confirmed the newest revision yet", "If this lasts, see the log of its agent.");
  if (reasons.includes("refuses-revision")) {
    add("bad", `It refuses the newest revision: ${host.refused}`, "It keeps the one before. Correct the document, or upgrade the agent.");
  }
  for (const s of host.refusedServices ?? []) add("bad", `The service ${s.namespace}/${s.name} is refused: ${s.detail}`);
  if (reasons.includes("refused-labels") && !host.problemCodes?.includes("label-not-granted")) host.refusedLabels?.forEach((text) => add("bad", text));
  if (reasons.includes("rival")) {
    add("bad", `Two machines have its identity: ${host.source} and ${host.rival}`, "Let the copy join anew with a new token.");
  }
  return found.map((problem) => ({ ...problem, where: host.name, host: host.name }));
}

/** The most severe come first. @param {MeshState} status @returns {Problem[]} */
export function problemsOf(status) {
  const order = ["bad", "warn", "info"];
  const own = reported(status).map((problem) => ({ ...problem, where: "server" }));
  return [...own, ...status.hosts.flatMap(problemsOfHost)].sort((a, b) => order.indexOf(a.tone) - order.indexOf(b.tone));
}
