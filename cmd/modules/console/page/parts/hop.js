// The words for one agent's record of a request.
import { parsePolicy, parseService } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { requestFilter, splitPort } from "../lib/flow.js";
import { to } from "../lib/route.js";
import { badge, link } from "./blocks.js";
import { placeLine } from "./decision.js";

/** @param {Hop} hop @returns {Tone} */
export function toneOf(hop) {
  if (hop.waiting) return "info";
  if (hop.failed || !hop.allowed) return "bad";
  return hop.status >= 400 ? "warn" : "good";
}

/** @param {Hop} hop */
export function resultBadge(hop) {
  if (hop.waiting) return badge("info", "waiting");
  if (!hop.allowed) return badge("bad", hop.status ? `${hop.status} refused` : "refused", "refused");
  const status = [hop.status, hop.grpcStatus].filter(Boolean).join(" ");
  return badge(toneOf(hop), status || (hop.failed ? "failed" : "closed"));
}

/** The rule that has refused a hop, as a sentence; nothing if no AuthorizationPolicy has. @param {Hop} hop @returns {Child} */
export function refusalOf(hop) {
  if (hop.allowed) return undefined;
  const policy = parsePolicy(hop.policy);
  if (policy) return ["Refused by ", placeLine(policy), "."];
  return hop.policy === "rbac_access_denied_matched_policy[none]" && "Refused, because no rule of an ALLOW policy matches.";
}

/** Links to what is known about why a hop failed: the rule that it names, and the rules in force. @param {Hop} hop */
export function leads(hop) {
  const policy = !hop.allowed && parsePolicy(hop.policy);
  const service = parseService(hop.service);
  const isMember = hop.caller && !/^[\d.]+$|:/.test(hop.caller);
  const [, port] = splitPort(hop.service);
  const links = [
    policy && placeLine(policy),
    service ? link(to.service(service), "Routes and policies of the service") : link(to.host(hop.host), `Host ${hop.host}`),
    service && isMember && link(to.check({ caller: hop.caller, service: requestFilter(service), port, method: hop.method, path: hop.path, failed: true }), "Check this call"),
  ];
  return h("div", { class: "leads" }, links.filter(Boolean).map((one, i) => [i > 0 && " · ", one]));
}

/** Only administrators get paths. @param {Hop} hop */
export function requestLine(hop) {
  return hop.method ? `${hop.method} ${hop.path ?? ""}`.trim() : "TCP";
}

/** @param {Hop} hop */
export function sideOf(hop) {
  return hop.reporter === "source" ? "out" : "in";
}
