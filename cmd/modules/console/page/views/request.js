// One request across all hosts, like `weft explain ID`: a waterfall, and the rule behind each verdict.
import { ask, getRecent } from "../lib/api.js";
import { documentsOf, findRouteRule, nameOfDocument, parsePolicy, parseRouteRule, ROUTES_ITS_CALLS } from "../lib/documents.js";
import { h, svg } from "../lib/dom.js";
import { splitPort } from "../lib/flow.js";
import { byText, commandLine, duration, moment, plural, sentence, shortName } from "../lib/format.js";
import { to } from "../lib/route.js";
import { badge, card, command, empty, facts, header, link, linkButton, notice, padded } from "../parts/blocks.js";
import { decisionBlock, loadDecision, placeLine, revisionsOf, withPolicies } from "../parts/decision.js";
import { leads, refusalOf, requestLine, resultBadge, sideOf, toneOf } from "../parts/hop.js";
import { silenceNotice } from "../parts/traffic.js";

const MOST_CAUSES = 4;

const BY_ROUTE = ["fault_filter_abort", "direct_response", "response_timeout", "upstream_per_try_timeout", "no_healthy_upstream", "cluster_not_found"];

/** @typedef {Map<string, import("../parts/decision.js").Place>} RouteRules those of the Gateway API, by the names that hops have for them */
/** @typedef {{hop: Hop, isGuess?: boolean, decision?: import("../parts/decision.js").Decision}} Cause */

/** Of two hops that begin in the same millisecond, the caller's is the longer one. @param {Hop} a @param {Hop} b */
function byStart(a, b) {
  return byText(a.time, b.time) || b.durationMs - a.durationMs || Number(b.reporter === "source") - Number(a.reporter === "source");
}

/** The hops that failed by themselves. If all only passed on a response, the innermost. @param {Hop[]} hops */
function origins(hops) {
  const failed = hops.filter((hop) => toneOf(hop) === "bad");
  const own = failed.filter((hop) => hop.details !== "via_upstream");
  return (own.length ? own : failed.slice(-1)).slice(0, MOST_CAUSES);
}

/** @param {Hop[]} hops @returns {Promise<RouteRules>} */
async function loadRouteRules(hops) {
  /** @type {RouteRules} */
  const places = new Map();
  for (const rule of new Set(hops.map((hop) => hop.rule))) {
    const named = parseRouteRule(rule);
    if (!named) continue;
    const stored = findRouteRule(rule, (await getRecent("/v1/all", 0)).items);
    if (stored) places.set(rule, stored);
    // It may have been deleted since.
    for (const kind of stored ? [] : ["GRPCRoute", "HTTPRoute"]) {
      if ((await revisionsOf({ kind, ...named })).length > 0) places.set(rule, { document: `${kind} ${named.namespace}/${named.name}`, rule: named.rule });
    }
  }
  return places;
}

/** A request that no route takes names its service as the caller wrote it. Nothing is guessed if several fit. @param {Hop} hop @returns {Promise<Cause>} */
async function findUnrouted(hop) {
  const written = splitPort(hop.service)[0];
  /** @type {[{items: ServiceRow[]}, {items: MeshDocument[]}]} */
  const [services, documents] = await Promise.all([getRecent("/v1/services"), getRecent("/v1/all")]);
  const fitting = services.items.filter((s) => s.vip4 === written || `${s.fqdn}.`.startsWith(`${written}.`));
  if (fitting.length !== 1) return { hop };
  const routers = documentsOf(documents.items, { ...fitting[0], isGateway: false, labels: [] }, "").filter(({ why }) => why === ROUTES_ITS_CALLS);
  const only = routers.length === 1 ? nameOfDocument(routers[0].document) : undefined;
  return { hop: { ...hop, service: fitting[0].fqdn }, decision: only && (await loadDecision({ document: `${only.kind} ${only.namespace}/${only.name}` }, Date.parse(hop.time))) };
}

/**
 * A hop names the rule of a policy, or of a route of the Gateway API. For its line, and for other
 * routes, the server is asked how it would handle the call now.
 * @param {Hop} hop @param {RouteRules} rules @returns {Promise<Cause>}
 */
async function findCause(hop, rules) {
  if (hop.details === "route_not_found") return findUnrouted(hop).catch(() => ({ hop }));
  const byRoute = BY_ROUTE.includes(hop.details);
  if (hop.allowed && !byRoute) return { hop };
  const named = byRoute ? rules.get(hop.rule) : parsePolicy(hop.policy);
  const [service, port] = splitPort(hop.service);
  const question = { caller: hop.caller, service, port, method: hop.method || undefined, path: hop.path || undefined };
  /** @type {Step[]} */
  const steps = (await ask("/v1/explain", question).catch(() => ({ steps: [] }))).steps;
  const wanted = byRoute ? ["fault", "route"] : ["policy", "no match", "token", "mTLS"];
  const place = named
    ? (steps.find((step) => step.document === named.document && step.rule === named.rule) ?? named)
    : wanted.map((name) => steps.find((step) => step.name === name && step.document)).find(Boolean);
  // No header is recorded, so the prediction may lead to another rule of the document.
  const isOtherRule = !named && hop.details === "fault_filter_abort" && !steps.some((step) => step.name === "fault");
  return { hop, isGuess: place && !named, decision: place && (await loadDecision(isOtherRule ? { document: place.document } : place, Date.parse(hop.time))) };
}

/** @param {Cause} cause */
function causeBlock({ hop, isGuess, decision }) {
  const isUnrouted = hop.details === "route_not_found";
  return [
    notice("bad", `${hop.caller} → ${shortName(hop.service)}, on ${hop.host}:`,
      hop.details === "via_upstream" ? `The application has answered ${hop.status}. See its log.` : withPolicies(sentence(hop.reason)),
      isGuess && ` The document below decides such a call now, judged without its headers${hop.path === undefined ? " and its path" : ""}.`,
      decision && isUnrouted && " The document below routes the calls to this service inside the mesh."),
    decision ? decisionBlock(decision) : hop.details !== "via_upstream" && leads(hop),
  ];
}

/** Has the agent seen data of the call on a connection between the hosts? @param {Hop} hop */
function hasSeenConnection({ reporter, method, details, bytesReceived, bytesSent }) {
  if (method) return reporter !== "source" || details === "via_upstream";
  return (reporter === "source" ? bytesSent : bytesReceived) > 0;
}

/** @param {Hop} hop @param {RouteRules} rules */
function verdicts(hop, rules) {
  const route = rules.get(hop.rule);
  return facts([
    ["Result", withPolicies(sentence(hop.reason))],
    ["Request", h("code", {}, requestLine(hop))],
    ["Caller", `${hop.caller} (${hop.callerAddress})`],
    ["Host", link(to.host(hop.host), hop.host)],
    ["Mutual TLS", hop.mutualTls ? "yes" : hasSeenConnection(hop) && "no"],
    ["Policy", hop.allowed ? hop.policy && ["Allowed by ", withPolicies(hop.policy)] : refusalOf(hop)],
    ["Route", route ? placeLine(route) : hop.route || hop.rule],
    ["Endpoint", hop.endpoint && `${hop.endpoint}, ${plural(hop.tries, "attempt")}`],
    ["Failed attempts", hop.failedTries],
    ["Sent on after", hop.sentMs !== null && duration(hop.sentMs)],
    ["Answered after", hop.answeredMs !== null && duration(hop.answeredMs)],
    ["Details", h("code", {}, `${hop.flags} ${hop.details.replace(/\[ns\[.*/, "")}`)],
  ]);
}

/** @param {Hop} hop */
function brief(hop) {
  const place = `${hop.reporter === "source" ? "leaves" : "arrives at"} ${hop.host}`;
  const security = hop.mutualTls ? "mutual TLS" : hop.reporter !== "source" && hasSeenConnection(hop) && "plaintext";
  const policy = hop.allowed ? hop.policy && "allowed by a policy" : "refused";
  return [place, security, policy, hop.tries > 1 && plural(hop.tries, "attempt")].filter(Boolean).join(" · ");
}

/** @param {Hop[]} hops in their order @param {RouteRules} rules */
function waterfall(hops, rules) {
  const start = Date.parse(hops[0].time);
  const total = Math.max(1, ...hops.map((hop) => Date.parse(hop.time) + hop.durationMs - start));
  const share = (/** @type {number} */ ms) => (100 * ms) / total;
  /** @param {Hop} hop @param {number} i */
  const row = (hop, i) => {
    const width = Math.max(share(hop.durationMs), 0.8);
    const x = Math.min(share(Date.parse(hop.time) - start), 100 - width);
    return h("details", { "data-key": `hop ${i}` },
      h("summary", { class: "hop" },
        h("span", { class: "hop-name" }, h("strong", {}, `${hop.caller} → ${shortName(hop.service)}`), h("div", { class: "muted" }, brief(hop))),
        h("span", {}, resultBadge(hop)),
        svg("svg", { class: `bar ${toneOf(hop)} ${sideOf(hop)}`, width: "100%", height: 12, "aria-hidden": "true" },
          svg("rect", { class: "track", width: "100%", height: 12, rx: 3 }),
          svg("rect", { x: `${x}%`, width: `${width}%`, height: 12, rx: 3 })),
        h("span", { class: "numeric" }, duration(hop.durationMs))),
      padded(verdicts(hop, rules)));
  };
  return card("Hops", hops.map(row), `${duration(total)} in all, by the clocks of the hosts`);
}

/** @param {string} id @returns {View} */
export function requestView(id) {
  /** @type {Hop[]} */
  let hops = [];
  /** @type {Cause[]} */
  let causes = [];
  /** @type {Hops} */
  let found;
  /** @type {RouteRules} */
  let rules;

  function render() {
    const [first] = hops;
    if (!first) {
      const text = "Each keeps its last 1024 requests for each thread, and its last 200 failures for longer.";
      return [header("Request", id), silenceNotice(found),
        h("div", { class: "card" }, empty("requests", "No agent remembers this request", text, linkButton(to.requests(), "Recent requests")))];
    }
    return [
      header([requestLine(first), " ", resultBadge(first), causes.length > 0 && toneOf(first) !== "bad" && badge("bad", "a later hop failed")], `${moment(first.time)} · ${id}`),
      silenceNotice(found),
      causes.length > 0 && card("What failed", h("div", { class: "padded stack" }, causes.map(causeBlock))),
      waterfall(hops, rules),
      command(commandLine(["explain", id])),
    ];
  }

  return {
    title: "Request",
    async load() {
      found = await ask("/v1/requests", { id });
      hops = found.items.sort(byStart);
      rules = await loadRouteRules(hops).catch(() => new Map()); // the hops are useful without them
      causes = await Promise.all(origins(hops).map((hop) => findCause(hop, rules)));
      this.every = hops.some((hop) => hop.waiting) ? 2000 : undefined;
    },
    render,
  };
}
