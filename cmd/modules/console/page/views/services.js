// The list of services and gateways, those in trouble first.
import { h } from "../lib/dom.js";
import { groupBy, idOf, judge, nameOf, serviceFlow, severityOf } from "../lib/flow.js";
import { byText, plural } from "../lib/format.js";
import { currentRange } from "../lib/range.js";
import { parameters, setParameters } from "../lib/route.js";
import { readablePart } from "../lib/session.js";
import { findingsByService, findingsInForce, loadCounts, loadTraffic } from "../lib/traffic.js";
import { badge, command, empty, header, nothingFound, search, searched, table, tabs } from "../parts/blocks.js";
import { coverage, rangeChoice } from "../parts/period.js";
import { flowColumns, gapNotices, healthOf, namespaceChoice, partyLink, stateColumn } from "../parts/traffic.js";

const FIRST_ROWS = 100;

/** @typedef {MeshService & {flow: Flow}} Row */

/** @param {Row} row */
function needsAttention(row) {
  return [judge(row.flow).tone, healthOf(row)[0]].some((tone) => tone === "bad" || tone === "warn");
}

/** @returns {View} */
export function servicesView() {
  const range = currentRange();
  /** @type {MeshTraffic} */
  let traffic;
  /** @type {Row[]} */
  let all;

  function render() {
    const { namespace, show = "all" } = parameters();
    const inScope = searched(all, (s) => `${s.name}.${s.namespace}`).filter((s) => !namespace || s.namespace === namespace);
    const troubled = inScope.filter(needsAttention);
    const rows = show === "all" ? inScope : troubled;
    /** @type {Column<Row>[]} */
    const columns = [
      { title: "Name", cell: partyLink, order: nameOf },
      stateColumn(range),
      { title: "Instances now", cell: (s) => badge(...healthOf(s)), order: (s) => s.instances - s.serving },
      ...flowColumns(all, range),
    ];
    const none = all.length === 0 ? empty("service", `There is no service in ${readablePart()} yet`, "Register one on a host that has joined.", command("weft service add web port=8080"))
      : inScope.length === 0 ? nothingFound() : empty("good", "No service needs attention", "");
    return [
      header("Services", [plural(all.length, "service"), " · ", coverage(range, traffic.period)], rangeChoice(range), search("Find a service"),
        namespaceChoice(traffic.services, (name) => setParameters({ namespace: name }))),
      h("div", { class: "card", "data-key": "list" },
        h("div", { class: "card-head" }, tabs("Filter", [["all", `All (${inScope.length})`], ["troubled", `Need attention (${troubled.length})`]], show, (value) => setParameters({ show: value }))),
        rows.length ? table("Services", columns, rows, idOf, FIRST_ROWS) : none),
      gapNotices(traffic),
    ];
  }

  return {
    title: "Services",
    every: range.isLive ? 5000 : 30000,
    async load() {
      traffic = await loadTraffic(range, {}, 0);
      const { rows } = await loadCounts(range, { by: "service" }, traffic.findings);
      const totals = new Map(rows.map((row) => [row.service && idOf(row.service), row]));
      const made = groupBy(traffic.calls, (call) => idOf(call.from));
      const received = groupBy(traffic.calls, (call) => idOf(call.to));
      const findings = findingsByService(findingsInForce(traffic.findings, range));
      all = traffic.services.map((s) => {
        const flow = serviceFlow(((s.kind === "gateway" ? made : received).get(idOf(s)) ?? []).map((call) => call.flow), findings.get(idOf(s)) ?? [], range);
        return { ...s, flow: { ...flow, total: (s.kind !== "gateway" && totals.get(idOf(s))) || flow.total } };
      }).sort((a, b) => severityOf(b.flow) - severityOf(a.flow) || byText(`${a.namespace} ${a.name}`, `${b.namespace} ${b.name}`));
    },
    render,
  };
}
