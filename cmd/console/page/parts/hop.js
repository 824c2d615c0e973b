// The words for one agent's record of a request.
import { badge } from "./blocks.js";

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

/** Only administrators get paths. @param {Hop} hop */
export function requestLine(hop) {
  return hop.method ? `${hop.method} ${hop.path ?? ""}`.trim() : "TCP";
}

/** @param {Hop} hop */
export function sideOf(hop) {
  return hop.reporter === "source" ? "out" : "in";
}
