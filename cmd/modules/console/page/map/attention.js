// The top of the first screen: the incidents, and the calls that fail.
import { h } from "../lib/dom.js";
import { judge, nameOf, requestFilter } from "../lib/flow.js";
import { count, cut, span } from "../lib/format.js";
import { parameters, setParameters, to } from "../lib/route.js";
import { mayOpen } from "../lib/session.js";
import { countsFilter, isUnknown } from "../lib/traffic.js";
import { button, card, link, notice, table } from "../parts/blocks.js";
import { causesOf, findingRow, problemRow } from "../parts/findings.js";
import { periodLabel } from "../parts/period.js";
import { stateBadge } from "../parts/traffic.js";

const FIRST_FINDINGS = 5;
const FIRST_CALLS = 10;

/** @param {Call} call */
function callLink({ from, to: callee }) {
  const href = callee.namespace ? to.service(callee, { caller: countsFilter(from) }) : to.requests({ caller: from.name, failed: true });
  return h(mayOpen(href) ? "a" : "span", { href: mayOpen(href) && href, title: `${nameOf(from)} → ${nameOf(callee)}` }, h("span", { class: "muted" }, `${cut(nameOf(from), 26)} → `), h("wbr"), cut(nameOf(callee), 26));
}

/** @param {Call} call */
function requestsLink({ from, to: callee, flow }) {
  const filter = judge(flow).state === "waiting" ? { waiting: true } : { failed: true };
  return link(to.requests({ service: callee.namespace && requestFilter(callee), caller: from.name, ...filter }), "Requests");
}

/** @param {MeshTraffic} traffic @param {Call[]} calls */
function failingCard({ range, period }, calls) {
  const failures = (/** @type {Call} */ { flow }) => flow.total.failed + flow.total.refused;
  /** @type {Column<Call>[]} */
  const columns = [
    { title: "Call", class: "call", cell: callLink, order: (call) => nameOf(call.to) },
    { title: range.isLive ? "Last 15 s" : "State", cell: (call) => stateBadge(call.flow) },
    { title: "Failures", class: "numeric minor", cell: (call) => count(failures(call)), order: failures },
  ];
  if (mayOpen(to.requests())) columns.push({ title: "Open", cell: requestsLink });
  return calls.length > 0 && card("Failing calls", table("Failing calls", columns, calls, (call) => call.id, FIRST_CALLS), periodLabel(period));
}

/** @param {MeshTraffic} traffic @param {TrafficFinding[]} findings @param {Problem[]} problems */
function findingsCard(traffic, findings, problems) {
  const all = traffic.findings.items;
  const inZones = new Set(findings.flatMap((f) => (f.active && f.hosts) || []));
  const rows = [
    ...findings.filter((f) => f.active).map((f, i) => findingRow(f, all, i === 0)),
    ...problems.filter(({ host }) => !inZones.has(host ?? "")).map(problemRow),
    ...findings.filter((f) => !f.active).map((f) => findingRow(f, all)),
  ];
  const ended = findings.filter((f) => !f.active).length;
  const isOpen = parameters().findings === "all";
  const toggle = () => setParameters({ findings: isOpen ? "" : "all" });
  return rows.length > 0 && card(problems.length > 0 ? "Incidents and problems" : "Incidents", [
    h("ul", { class: "list" }, isOpen ? rows : rows.slice(0, FIRST_FINDINGS)),
    rows.length > FIRST_FINDINGS && h("div", { class: "more" }, button(isOpen ? "Show fewer" : `Show all ${count(rows.length)}${ended ? ` (${count(ended)} ended)` : ""}`, toggle, "quiet")),
  ], periodLabel(traffic.findings));
}

/** @param {MeshTraffic} traffic @param {import("./graph.js").Scope} scope */
export function causesIn(traffic, { namespace, focus }) {
  const isInScope = (/** @type {Party | undefined} */ party) => (!namespace || party?.namespace === namespace) && (!focus || party?.name === focus);
  return causesOf(traffic.findings.items.filter((finding) => isInScope(finding.service) || isInScope(finding.caller)));
}

/** Is something wrong now, or in the chosen range? Otherwise the map comes first. @param {MeshTraffic} traffic @param {Call[]} troubled @param {Problem[]} problems @param {import("./graph.js").Scope} scope */
export function isUrgent(traffic, troubled, problems, scope) {
  return !traffic.range.isLive || problems.length > 0 || causesIn(traffic, scope).some((finding) => finding.active) || troubled.some((call) => judge(call.flow).tone === "bad");
}

/** @param {MeshTraffic} traffic @param {Call[]} troubled @param {Problem[]} problems @param {import("./graph.js").Scope} scope */
export function attention(traffic, troubled, problems, scope) {
  const cards = [findingsCard(traffic, causesIn(traffic, scope), problems), failingCard(traffic, troubled)];
  if (cards.some(Boolean)) return h("div", { class: "attention", "data-key": "attention" }, cards);
  if (!traffic.range.isLive && isUnknown(traffic.period)) return notice("info", "Nothing was recorded in this range.", "The server keeps at most the last 8 days.");
  const isWhole = traffic.silent.length === 0 && !traffic.silentServers?.length && traffic.findings.gaps.length === 0;
  return traffic.calls.length > 0 && notice(isWhole ? "good" : "info", isWhole ? "No incidents" : "No incidents in the calls that were reported",
    `from ${span(traffic.findings.from, traffic.findings.to)}.`);
}
