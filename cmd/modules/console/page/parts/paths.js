// The requests of a service by path, which only the agents know.
import { ask } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { moment } from "../lib/format.js";
import { to } from "../lib/route.js";
import { isAdmin } from "../lib/session.js";
import { card, table } from "./blocks.js";
import { totalColumns } from "./traffic.js";

const FIRST_ROWS = 10;

/** A page is useful without the list, so a refusal gives none. @param {string} service @returns {Promise<PathRow[]>} */
export async function loadPaths(service) {
  return isAdmin() ? ask("/v1/requests", { summary: true, paths: true, service }).then((found) => found.services ?? [], () => []) : [];
}

/** @param {PathRow} row @returns {Totals} */
function totalOf({ requests, failed, refused = 0, clientErrors = 0, p50Ms, p99Ms }) {
  return { calls: requests, tries: requests, failed, refused, clientErrors, waiting: 0, p50Ms, p99Ms };
}

/** @param {PathRow} row */
function pathLink({ service, method, path, failed }) {
  if (!method) return h("span", { class: "muted" }, "Other paths");
  return h("a", { href: to.requests({ service, method, path: path.split("*")[0], failed: failed > 0 }) }, h("code", {}, `${method} ${path}`));
}

/** @param {PathRow[]} rows */
export function pathsCard(rows) {
  /** @type {Column<PathRow>[]} */
  const columns = [{ title: "Path", class: "wraps", cell: pathLink, order: (row) => row.path }, ...totalColumns(rows, totalOf)];
  return rows.length > 0 && card("By path", table("By path", columns, rows, (row) => `${row.method} ${row.path}`, FIRST_ROWS),
    h("span", { class: "period" }, `all callers, since ${moment(rows[0].since)}`));
}
