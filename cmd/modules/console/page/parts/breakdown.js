// The calls of one service by cause, instance, version, route, status and pair of hosts.
import { findRouteRule } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { FINDING_WORDS, groupBy, NO_TOTALS } from "../lib/flow.js";
import { count, percent, plural, sentence } from "../lib/format.js";
import { addressWith, to } from "../lib/route.js";
import { mayOpen } from "../lib/session.js";
import { loadCounts } from "../lib/traffic.js";
import { badge, card, link, table } from "./blocks.js";
import { withPolicies } from "./decision.js";
import { periodLabel } from "./period.js";
import { totalColumns } from "./traffic.js";

const FIRST_ROWS = 10;

/** @typedef {Record<"total" | "causes" | "causesThere" | "instances" | "versions" | "routes" | "paths", CountsResponse>} Breakdown */

/** @param {TimeRange} range @param {import("../lib/api.js").Parameters} filter @param {Period} history @returns {Promise<Breakdown>} */
export async function loadBreakdown(range, filter, history) {
  const by = (/** @type {string} */ names, /** @type {Period | undefined} */ plots = undefined) => loadCounts(range, { ...filter, by: names }, plots);
  const [total, causes, causesThere, plotted, versions, routes, paths] = await Promise.all([
    by("", history), by("status,cause"), loadCounts(range, { ...filter, by: "status,cause", reporter: "destination" }),
    by("instance", history), by("version", history), by("route"), by("host,instance"),
  ]);
  return { total, causes, causesThere, instances: plotted.omitted > 0 ? await by("instance") : plotted, versions, routes, paths };
}

/** A link that narrows the page to one row. @param {string} name @param {string | undefined} value @param {string} otherwise */
function narrowTo(name, value, otherwise, text = value) {
  return value ? h("a", { href: addressWith({ [name]: value }), title: "Show only these calls" }, text) : h("span", { class: "muted" }, otherwise);
}

/** @param {string} title @param {CountsResponse} counts @param {Column<CountsRow>[]} columns */
function countsCard(title, counts, columns) {
  return card(title, table(title, [...columns, ...totalColumns(counts.rows, (row) => row)], counts.rows, undefined, FIRST_ROWS), periodLabel(counts));
}

/** @param {CountsRow} row */
function onlyWaits({ tries, waiting }) {
  return tries === 0 && waiting > 0;
}

/** @param {CountsRow} row */
function statusBadge(row) {
  const { status, failed, refused, clientErrors, calls } = row;
  const words = onlyWaits(row) ? "waiting" : status === "0" ? "no answer" : status === "tcp" ? "TCP" : status;
  const served = status === "tcp" ? "plain" : "good";
  return badge(failed + refused > 0 ? "bad" : clientErrors > 0 || calls === 0 ? "warn" : served, words, refused > 0 ? "refused" : undefined);
}

/**
 * Every status with its cause, the failures first. If the instance's agent has answered, the caller knows only the status, and that agent the cause.
 * @param {Breakdown} breakdown @param {import("../lib/api.js").Parameters} requests the filter of the list of requests
 */
export function outcomesCard({ causes, causesThere, total }, requests) {
  const there = groupBy(causesThere.rows.filter((row) => row.cause), (row) => row.status ?? "");
  const causeOf = (/** @type {CountsRow} */ row) => {
    if (onlyWaits(row)) return "No answer for 2 s or more.";
    const explained = row.cause ? undefined : there.get(row.status ?? "");
    if (explained) return explained.slice(0, 3).map((one) => h("div", {}, withPolicies(`At the instance, ${plural(one.calls, "call")}: ${one.cause}.`)));
    return row.cause ? withPolicies(sentence(row.cause)) : row.failed + row.clientErrors > 0 || row.tries > row.calls ? "The application answered with this status." : "–";
  };
  const isGood = (/** @type {CountsRow} */ row) => Number(row.calls > 0 && row.failed + row.refused + row.clientErrors === 0);
  const rows = causes.rows.toSorted((a, b) => isGood(a) - isGood(b));
  const listOf = (/** @type {CountsRow} */ row) =>
    to.requests({ ...requests, ...(onlyWaits(row) ? { waiting: true } : { status: /^\d{3}$/.test(row.status ?? "") && row.status, failed: row.failed + row.refused > 0 }) });
  const others = (/** @type {CountsRow} */ row) => [row.tries > row.calls && `${count(row.tries - row.calls)} retried`, row.waiting > 0 && `${count(row.waiting)} waiting`].filter(Boolean).join(", ");
  /** @type {Column<CountsRow>[]} */
  const columns = [
    { title: "Status", cell: statusBadge, order: (row) => row.status ?? "" },
    { title: "Cause", class: "wraps", cell: (row) => [causeOf(row), " ", h("span", { class: "muted" }, others(row))] },
    { title: "Calls", class: "numeric shared", cell: (row) => [count(row.calls), h("span", { class: "share muted" }, percent(row.calls, total.rows[0]?.calls ?? 0))], order: (row) => row.calls },
  ];
  if (mayOpen(to.requests())) columns.push({ title: "Open", cell: (row) => link(listOf(row), "Requests") });
  return causes.rows.length > 0 && card("By status and cause", table("By status and cause", columns, rows, undefined, FIRST_ROWS), periodLabel(causes));
}

/** The words for findings in the row of their instance. @type {Record<string, string>} */
const INSTANCE_WORDS = { instance: "failing", "slow-instance": "slow", avoided: "avoided" };

/** One whose calls have failed is not green. @param {Instance} instance @param {Totals} total */
function healthBadge({ withdrawn, lastResort, deploying }, { calls, failed, tries, waiting }) {
  if (deploying && !withdrawn) return badge("warn", "in a deploy");
  return withdrawn ? badge(withdrawn === "standby" ? "plain" : "bad", withdrawn) : lastResort ? badge("warn", "its agent is away") : badge(failed + waiting > 0 || tries > calls ? "plain" : "good", "serving");
}

/**
 * The registered instances with their numbers, and those that have numbers but are gone. Instances on one host are counted together.
 * @param {CountsResponse} counts @param {Instance[]} instances @param {TrafficFinding[]} findings
 */
export function instancesCard(counts, instances, findings) {
  const counted = new Map(counts.rows.map((row) => [row.instance ?? "", row]));
  const nameOf = (/** @type {Instance} */ i) => i.host ?? [...counted.keys()].find((name) => name.replace(/^\[?(.*?)\]?:\d+$/, "$1") === i.address) ?? i.address ?? i.name;
  const registered = groupBy(instances, nameOf);
  const rows = [...new Set([...counted.keys(), ...registered.keys()])].map((name) =>
    ({ name, members: registered.get(name) ?? [], total: counted.get(name) ?? NO_TOTALS, found: findings.filter((f) => f.instance === name && f.kind !== "path") }));
  /** @typedef {(typeof rows)[number]} Row */
  const each = (/** @type {(instance: Instance) => Child} */ cell) => (/** @type {Row} */ row) => row.members.map((i) => h("div", {}, cell(i)));
  const state = (/** @type {Row} */ row) => [
    row.found.map((f) => h("div", {}, badge(f.severity === "error" ? "bad" : "warn", INSTANCE_WORDS[f.kind] ?? FINDING_WORDS[f.kind]))),
    row.members.filter((i) => row.found.length === 0 || i.withdrawn || i.lastResort).map((i) => h("div", {}, healthBadge(i, row.total))),
    row.name && row.members.length === 0 && instances.length > 0 && badge("plain", "not registered"),
  ];
  /** @type {Column<Row>[]} */
  const columns = [
    { title: "Instance", cell: (row) => narrowTo("instance", row.name, "None was reached"), order: (row) => row.name },
    { title: "State", class: "wraps", cell: state },
    ...(counts.rows.length > 0 ? totalColumns(rows, (row) => row.total) : []),
    { title: "Address", class: "minor", cell: each((i) => h(i.host ? "a" : "span", { href: i.host && to.host(i.host) }, h("code", {}, i.dnsName ?? i.socket ?? i.address))) },
    { title: "Labels", class: "wraps minor", cell: each((i) => [...Object.entries(i.labels ?? {}).map((pair) => pair.join("=")), i.locality].map((text) => text && [h("span", { class: "tag" }, text), " "])) },
  ];
  rows.sort((a, b) => b.found.length - a.found.length);
  return rows.length > 0 && card("Instances", table("Instances", columns, rows, (row) => `instance ${row.name}`, 2 * FIRST_ROWS), periodLabel(counts));
}

/** Only the tables that tell calls apart. @param {Breakdown} breakdown @param {MeshDocument[]} documents */
export function detailCards({ total, versions, routes, paths }, documents) {
  const routeName = (route = "") => {
    const place = findRouteRule(route, documents);
    return place ? `${place.document}, rule ${place.rule}` : route;
  };
  const hostLink = (/** @type {string | undefined} */ name) => (name ? link(to.host(name), name) : "–");
  return [
    versions.rows.some((row) => row.version) && countsCard("By version", versions, [
      { title: "Version", cell: (row) => row.version || h("span", { class: "muted" }, "None"), order: (row) => row.version ?? "" },
      { title: "Share", class: "numeric", cell: (row) => percent(row.calls, total.rows[0]?.calls ?? 0), order: (row) => row.calls },
    ]),
    routes.rows.some((row) => row.route) && countsCard("By route", routes, [
      { title: "Route", class: "wraps", cell: (row) => narrowTo("route", row.route, "Without a name", routeName(row.route)), order: (row) => row.route ?? "" },
    ]),
    new Set(paths.rows.map((row) => row.host)).size > 1 && countsCard("By pair of hosts", paths, [
      { title: "From", cell: (row) => hostLink(row.host), order: (row) => row.host ?? "" },
      { title: "To", cell: (row) => row.instance || "–", order: (row) => row.instance ?? "" },
    ]),
  ];
}
