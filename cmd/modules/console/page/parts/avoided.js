// The instances that callers avoid, which only their agents know.
import { ask } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { to } from "../lib/route.js";
import { caller } from "../lib/session.js";
import { badge, card, link, table, time } from "./blocks.js";

const MOST_SHOWN = 100;

/** @type {Column<Avoided>[]} */
const COLUMNS = [
  { title: "Instance", cell: (a) => [a.endpointHost && [link(to.host(a.endpointHost), a.endpointHost), " "], h("code", {}, a.endpoint)] },
  { title: "Avoided by", cell: (a) => link(to.host(a.host), a.host) },
  { title: "Cause", cell: (a) => badge(a.until ? "info" : "warn", a.cause) },
  { title: "Since", cell: (a) => (a.time ? time(a.time) : "–") },
  { title: "Until", cell: (a) => (a.until ? time(a.until) : "now") },
  { title: "Reason", class: "wraps", cell: (a) => sentence(a.reason) },
];

/** A page is useful without the list, so a refusal gives none. @param {string} service @param {string[]} [hosts] @returns {Promise<Avoided[]>} */
export async function loadAvoided(service, hosts) {
  if (caller.readOwn) return [];
  return ask("/v1/requests", { avoided: true, service, hosts, limit: MOST_SHOWN }).then((found) => found.items, () => []);
}

/** @param {Avoided[]} items */
export function avoidedCard(items) {
  const title = "Avoided instances";
  return items.length > 0 && card(title, table(title, COLUMNS, items, (a) => `${a.host} ${a.cluster} ${a.endpoint}`), "in the last hour");
}
