// One request across all hosts, like `weft explain ID`: a waterfall, and the rule behind each verdict.
import { ask, getRecent } from "../lib/api.js";
import { documentsOf, nameOfDocument, parsePolicy, ROUTES_ITS_CALLS } from "../lib/documents.js";
import { h, svg } from "../lib/dom.js";
import { byText, clock, commandLine, duration, plural, sentence, shortName } from "../lib/format.js";
import { to } from "../lib/route.js";
import { badge, card, command, empty, facts, header, link, linkButton, notice, padded } from "../parts/blocks.js";
import { decisionBlock, loadDecision, placeLine } from "../parts/decision.js";
import { leads, requestLine, resultBadge, sideOf, toneOf } from "../parts/hop.js";
import { silenceNotice } from "../parts/traffic.js";

const MOST_CAUSES = 4;

/** @typedef {{hop: Hop, decision?: import("../parts/decision.js").Decision}} Cause */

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

/** A request that no route takes names its service as the caller wrote it. Nothing is guessed if several fit. @param {Hop} hop @returns {Promise<Cause>} */
async function findUnrouted(hop) {
  const written = hop.service.replace(/:\d+$/, "");
  /** @type {[{items: ServiceRow[]}, {items: MeshDocument[]}]} */
  const [services, documents] = await Promise.all([getRecent("/v1/services"), getRecent("/v1/all")]);
  const fitting = services.items.filter((s) => s.vip4 === written || `${s.fqdn}.`.startsWith(`${written}.`));
  if (fitting.length !== 1) return { hop };
  const routers = documentsOf(documents.items, { ...fitting[0], isGateway: false, labels: [] }, "").filter(({ why }) => why === ROUTES_ITS_CALLS);
  const only = routers.length === 1 ? nameOfDocument(routers[0].document) : undefined;
  return { hop: { ...hop, service: fitting[0].fqdn }, decision: only && (await loadDecision({ document: `${only.kind} ${only.namespace}/${only.name}` })) };
}

/**
 * A hop names the rule of a policy. For its line, and for a route, the server is asked how it would
 * handle the call now.
 * @param {Hop} hop @returns {Promise<Cause>}
 */
async function findCause(hop) {
  if (hop.details === "route_not_found") return findUnrouted(hop).catch(() => ({ hop }));
  const policy = parsePolicy(hop.policy);
  const byRoute = ["fault_filter_abort", "direct_response", "response_timeout", "no_healthy_upstream", "cluster_not_found"].includes(hop.details);
  if (hop.allowed && !byRoute) return { hop };
  const question = { caller: hop.caller, service: hop.service.replace(/:\d+$/, ""), method: hop.method || undefined, path: hop.path || undefined };
  /** @type {Step[]} */
  const steps = (await ask("/v1/explain", question).catch(() => ({ steps: [] }))).steps;
  const wanted = byRoute ? ["fault", "route"] : ["policy", "no match", "token", "mTLS"];
  const place = policy
    ? (steps.find((step) => step.document === policy.document && step.rule === policy.rule) ?? policy)
    : wanted.map((name) => steps.find((step) => step.name === name && step.document)).find(Boolean);
  // No header is recorded, so the prediction may lead to another rule of the document.
  const isOtherRule = hop.details === "fault_filter_abort" && !steps.some((step) => step.name === "fault");
  return { hop, decision: place && (await loadDecision(isOtherRule ? { document: place.document } : place)) };
}

/** @param {Cause} cause */
function causeBlock({ hop, decision }) {
  const isUnrouted = hop.details === "route_not_found";
  const isGuess = decision && !isUnrouted && !parsePolicy(hop.policy);
  return [
    notice("bad", `${hop.caller} → ${shortName(hop.service)}, on ${hop.host}:`,
      hop.details === "via_upstream" ? `The application has answered ${hop.status}. See its log.` : sentence(hop.reason),
      isGuess && ` The document below decides such a call now, judged without its headers${hop.path === undefined ? " and its path" : ""}.`,
      decision && isUnrouted && " The document below routes the calls to this service inside the mesh.",
      decision?.revision && Date.parse(decision.revision.at) > Date.parse(hop.time) && " The document has changed since this request."),
    decision ? decisionBlock(decision) : hop.details !== "via_upstream" && leads(hop),
  ];
}

/** Has the agent seen data of the call on a connection between the hosts? @param {Hop} hop */
function hasSeenConnection({ reporter, method, details, bytesReceived, bytesSent }) {
  if (method) return reporter !== "source" || details === "via_upstream";
  return (reporter === "source" ? bytesSent : bytesReceived) > 0;
}

/** @param {Hop} hop */
function verdicts(hop) {
  const policy = parsePolicy(hop.policy);
  return facts([
    ["Result", sentence(hop.reason)],
    ["Request", h("code", {}, requestLine(hop))],
    ["Caller", `${hop.caller} (${hop.callerAddress})`],
    ["Host", link(to.host(hop.host), hop.host)],
    ["Mutual TLS", hop.mutualTls ? "yes" : hasSeenConnection(hop) && "no"],
    ["Policy", policy ? [hop.allowed ? "allowed by " : "refused by ", placeLine(policy)] : hop.policy],
    ["Route", [hop.route, hop.rule].filter(Boolean).join(", rule ")],
    ["Endpoint", hop.endpoint && `${hop.endpoint}, ${plural(hop.tries, "attempt")}`],
    ["Failed attempts", hop.failedTries],
    ["Sent on after", hop.sentMs !== null && duration(hop.sentMs)],
    ["Answered after", hop.answeredMs !== null && duration(hop.answeredMs)],
    ["Details", h("code", {}, `${hop.flags} ${hop.details}`)],
  ]);
}

/** @param {Hop} hop */
function brief(hop) {
  const place = `${hop.reporter === "source" ? "leaves" : "arrives at"} ${hop.host}`;
  const security = hop.mutualTls ? "mutual TLS" : hop.reporter !== "source" && hasSeenConnection(hop) && "plaintext";
  const policy = hop.allowed ? hop.policy && "allowed by a policy" : "refused";
  return [place, security, policy, hop.tries > 1 && plural(hop.tries, "attempt")].filter(Boolean).join(" · ");
}

/** @param {Hop[]} hops in their order */
function waterfall(hops) {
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
      padded(verdicts(hop)));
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

  function render() {
    const [first] = hops;
    if (!first) {
      const text = "Each keeps its last 1024 requests for each thread, and its last 200 failures for longer.";
      return [header("Request", id), silenceNotice(found),
        h("div", { class: "card" }, empty("requests", "No agent remembers this request", text, linkButton(to.requests(), "Recent requests")))];
    }
    return [
      header([requestLine(first), " ", resultBadge(first), causes.length > 0 && toneOf(first) !== "bad" && badge("bad", "a later hop failed")], `${clock(first.time)} · ${id}`),
      silenceNotice(found),
      causes.length > 0 && card("What failed", h("div", { class: "padded stack" }, causes.map(causeBlock))),
      waterfall(hops),
      command(commandLine(["explain", id])),
    ];
  }

  return {
    title: "Request",
    async load() {
      found = await ask("/v1/requests", { id });
      hops = found.items.sort(byStart);
      causes = await Promise.all(origins(hops).map(findCause));
      this.every = hops.some((hop) => hop.waiting) ? 2000 : undefined;
    },
    render,
  };
}
