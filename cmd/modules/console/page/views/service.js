// One service or gateway: its incidents, its calls in detail, its callers and its documents.
import { ApiError, getRecent, getYaml } from "../lib/api.js";
import { documentsOf, isStrict, nameOfDocument } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { idOf, isPlaintext, judge, nameOf, NO_TOTALS, requestFilter, serviceFlow, severityOf } from "../lib/flow.js";
import { commandLine, moment, plural } from "../lib/format.js";
import { currentRange } from "../lib/range.js";
import { addressWith, page, parameters, to } from "../lib/route.js";
import { caller, mayEdit } from "../lib/session.js";
import { loadStatus, stoppedOf } from "../lib/status.js";
import { countsFilter, findingsByService, findingsInForce, loadTraffic } from "../lib/traffic.js";
import { avoidedCard, loadAvoided } from "../parts/avoided.js";
import { badge, card, command, header, link, linkButton, notice, padded, table } from "../parts/blocks.js";
import { detailCards, instancesCard, loadBreakdown, outcomesCard } from "../parts/breakdown.js";
import { yamlBlock } from "../parts/code.js";
import { connectionsCard, loadConnections } from "../parts/connections.js";
import { explainError } from "../parts/errors.js";
import { causesOf, findingRow } from "../parts/findings.js";
import { loadPaths, pathsCard } from "../parts/paths.js";
import { coverage, periodLabel, rangeChoice } from "../parts/period.js";
import { figures, flowColumns, gapNotices, healthOf, partyLink, stateBadge, stateColumn } from "../parts/traffic.js";

const AGENTS_EVERY_MS = 10000;
const MOST_PLOTS = 200; // edges
const MOST_FINDINGS = 5;
const FIRST_CALLS = 15;

/** @param {string} title @param {Call[]} calls @param {"from" | "to"} end @param {MeshTraffic} traffic */
function callsCard(title, calls, end, { range, period }) {
  /** @type {Column<Call>[]} */
  const columns = [{ title: "Name", cell: (call) => partyLink(call[end]), order: (call) => nameOf(call[end]) }, stateColumn(range), ...flowColumns(calls, range)];
  const rows = calls.toSorted((a, b) => severityOf(b.flow) - severityOf(a.flow));
  return card(title, rows.length ? table(title, columns, rows, (call) => call.id, FIRST_CALLS) : h("p", { class: "padded muted" }, "None in this range."), periodLabel(period));
}

/** @param {Instance[]} instances @param {Host[]} hosts @param {string} key NAMESPACE/NAME @returns {Instance[]} */
function markStopped(instances, hosts, key) {
  const isOwn = (/** @type {string} */ name) => name.split("@")[0] === key;
  const states = new Map(hosts.filter((host) => stoppedOf(host).some(isOwn)).map((host) =>
    [host.name, stoppedOf(host).filter(isOwn).length < host.services.filter(isOwn).length ? "partly serving" : "not serving"]));
  return instances.map((instance) => ({ ...instance, withdrawn: instance.withdrawn ?? states.get(instance.host ?? "") }));
}

/** @param {Record<string, string>} narrowed */
function narrowedNotice(narrowed) {
  const words = Object.entries(narrowed).map(([name, value]) => `${name} ${value}`).join(" and ");
  return words && notice("info", `Plots and tables count only the calls of ${words}.`, "The lists of callers and destinations have all. ",
    link(addressWith({ caller: "", instance: "", route: "" }), "Show all calls"));
}

/** @param {MeshDocument[]} documents @param {string} key NAMESPACE/NAME */
function rolloutNotice(documents, key) {
  const read = (/** @type {MeshDocument} */ document) => {
    try {
      return JSON.parse(document.metadata.annotations?.["weft/rollout"] ?? "null");
    } catch {
      return null;
    }
  };
  const step = documents.map(read).find((one) => one?.service === key);
  return step && notice("info", `A rollout sends ${step.percent}% of the calls of ${step.from} to ${step.to}.`, "To take it back: ",
    command(commandLine(["rollout", key], { abort: true })));
}

/** @param {Call[]} callers @param {Party} service @param {boolean} requiresTls @param {string} since */
function plaintextCard(callers, service, requiresTls, since) {
  const plain = callers.filter((call) => isPlaintext(call, "hour"));
  const row = (/** @type {Call} */ { from, flow }) =>
    h("li", {}, badge("warn", "plaintext", "plaintext"),
      h("div", {}, partyLink(from), ` · ${plural(flow.hour.plaintext, "call")}`, flow.open > 0 && `, ${flow.open} open`));
  const verdict = requiresTls ? "Mutual TLS is required, so such calls are refused." : plain.length > 0 && "Requiring mutual TLS on all its ports would refuse those that still get through.";
  return card("Callers in plaintext", [
    plain.length > 0 && h("ul", { class: "list" }, plain.map(row)),
    padded(
      h("p", { class: "muted" }, plain.length === 0 && "None was seen. ", verdict, !caller.readOwn && " This command looks back a week:"),
      !caller.readOwn && command(commandLine(["secure", service.name], { namespace: service.namespace, check: true }))),
  ], `since ${moment(since)}`);
}

/** The hosts of a gateway, which has no endpoints. @param {Host[]} hosts @param {string} key NAMESPACE/NAME @returns {Instance[]} */
function gatewayInstances(hosts, key) {
  return hosts.filter((host) => host.services.includes(key)).map((host) => ({
    name: host.name,
    host: host.name,
    address: host.address,
    withdrawn: host.connected ? host.withdrawn.find((w) => w.name === key)?.reason : "its agent is away",
    labels: Object.fromEntries((host.labelGrants ?? []).filter((g) => g.startsWith(`${key}:`)).map((g) => g.slice(key.length + 1).split("="))),
  }));
}

/** @param {string} namespace @param {string} name @returns {View} */
export function serviceView(namespace, name) {
  const range = currentRange();
  const narrowed = Object.fromEntries(Object.entries(parameters()).filter(([key]) => ["caller", "instance", "route"].includes(key)));
  /** @type {{traffic: MeshTraffic, breakdown: import("../parts/breakdown.js").Breakdown, connections?: import("../parts/connections.js").Connections, service: MeshService, row?: ServiceRow, instances: Instance[], requiresTls: boolean, documents: MeshDocument[], concerns: import("../lib/documents.js").Concern[]}} */
  let data;
  /** By name and revision. @type {Map<string, string>} */
  const texts = new Map();
  /** @type {Avoided[]} */
  let avoided = [];
  /** @type {PathRow[]} */
  let paths = [];
  let askedAt = -Infinity;

  /** All agents are asked, and one may be silent, so the page does not wait. @param {string} fqdn */
  async function askAgents(fqdn) {
    if (performance.now() - askedAt < AGENTS_EVERY_MS) return;
    askedAt = performance.now();
    [avoided, paths] = await Promise.all([loadAvoided(fqdn), range.isLive ? loadPaths(fqdn) : []]);
    page.redraw();
  }

  /** @param {import("../lib/documents.js").Concern} concern */
  function documentRow({ document, why }) {
    const d = nameOfDocument(document);
    const key = `${to.document(d)} ${document.metadata.resourceVersion}`;
    const ontoggle = async () => {
      if (!texts.has(key)) texts.set(key, await getYaml(d).catch((error) => `# ${explainError(error).title}`));
      page.redraw();
    };
    return h("details", { "data-key": key, ontoggle },
      h("summary", {}, h("span", {}, h("span", { class: "kind" }, d.kind), ` ${d.namespace}/${d.name}`), h("span", { class: "muted" }, why)),
      yamlBlock(texts.get(key) ?? "# Loading…"),
      h("div", { class: "padded actions" }, linkButton(to.document(d), "History"), mayEdit(d.namespace) && linkButton(to.editor(d), "Edit")));
  }

  function render() {
    const { traffic, breakdown, service, row, instances, concerns } = data;
    const callers = traffic.calls.filter((call) => idOf(call.to) === idOf(service));
    const outgoing = traffic.calls.filter((call) => idOf(call.from) === idOf(service));
    const isGateway = service.kind === "gateway";
    const own = findingsByService(traffic.findings.items).get(idOf(service)) ?? [];
    const findings = causesOf(own);
    const inForce = findingsInForce({ ...traffic.findings, items: own }, range);
    const flow = serviceFlow((isGateway ? outgoing : callers).map((call) => call.flow), inForce, range);
    // The cause of a failure is often among the destinations.
    const isTroubled = inForce.length > 0 || callers.some((call) => judge(call.flow).tone === "bad");
    const destinations = outgoing.length > 0 && callsCard("Destinations", outgoing, "to", traffic);
    const connections = connectionsCard(data.connections);
    const ports = row?.ports?.map((port) => `${port.number}${port.protocol ? `/${port.protocol}` : ""}`).join(", ");
    const requests = isGateway ? { caller: name } : { service: requestFilter(service) };
    return [
      header([name, " ", stateBadge(flow), range.isLive && [" ", badge(...healthOf(service))]], [row?.fqdn ?? `Gateway in ${namespace}`, ports, row?.vip4].filter(Boolean).join(" · "),
        rangeChoice(range), linkButton(to.map({ namespace, focus: name }), "Show on the map"), linkButton(to.requests(requests), "Requests")),
      findings.length > 0 && card("Incidents", h("ul", { class: "list" }, findings.slice(0, MOST_FINDINGS).map((finding) => findingRow(finding, traffic.findings.items, true))),
        [findings.length > MOST_FINDINGS && [link(to.map({ namespace, focus: name, findings: "all" }), `All ${findings.length}`), " · "], periodLabel(traffic.findings)]),
      range.isLive && rolloutNotice(data.documents, `${namespace}/${name}`),
      narrowedNotice(narrowed),
      card(isGateway ? "Calls that it forwards" : "Calls that it gets", h("div", { class: "figures joined" }, figures(breakdown.total.rows[0] ?? NO_TOTALS)), coverage(range, breakdown.total)),
      gapNotices(traffic),
      outcomesCard(breakdown, { caller: narrowed.caller?.split("/").at(-1), ...requests }),
      isTroubled && [destinations, connections],
      pathsCard(paths),
      instancesCard(isGateway ? { ...breakdown.instances, rows: [] } : breakdown.instances, instances, inForce.filter((f) => f.service && idOf(f.service) === idOf(service)))
        || card("Instances", h("p", { class: "padded muted" }, service.kind === "external" ? "Callers reach it by its name or address." : "No host offers it. Run weft status on the hosts that should.")),
      avoidedCard(avoided),
      !isGateway && callsCard("Callers", callers, "from", traffic),
      !isTroubled && [destinations, connections],
      detailCards(breakdown, data.documents),
      card("Routes and policies", concerns.length
        ? concerns.map(documentRow)
        : h("p", { class: "padded muted" }, caller.readOwn ? "None in your namespaces." : "No document concerns it: all callers are allowed, and all instances share the calls."),
      caller.readOwn && "Documents of other namespaces may apply too"),
      range.isLive && service.kind === "service" && plaintextCard(callers, service, data.requiresTls, traffic.since),
    ];
  }

  return {
    title: name,
    every: range.isLive ? 5000 : 30000,
    async load() {
      /** @type {[MeshTraffic, {items: ServiceRow[]}, {items: {service: string, endpoints: {workloads: Instance[]}}[]}, {items: MeshDocument[]}, MeshState]} */
      const [traffic, services, endpoints, documents, status] = await Promise.all([
        loadTraffic(range, { namespace, focus: name }, MOST_PLOTS),
        getRecent("/v1/services"), getRecent("/v1/endpoints"), getRecent("/v1/all"), loadStatus(),
      ]);
      const service = traffic.services.find((s) => s.namespace === namespace && s.name === name);
      if (!service) throw new ApiError(404, { detail: `the namespace ${namespace} has no service ${name}` });
      const isGateway = service.kind === "gateway";
      const row = services.items.find((s) => s.namespace === namespace && s.name === name);
      const instances = isGateway
        ? gatewayInstances(status.hosts, `${namespace}/${name}`)
        : markStopped(endpoints.items.find((e) => e.service === `${namespace}/${row?.fqdn}`)?.endpoints.workloads ?? [], range.isLive ? status.hosts : [], `${namespace}/${name}`);
      const { rootNamespace = "" } = status;
      const subject = { namespace, name, isGateway, fqdn: row?.fqdn ?? "", labels: instances.map((instance) => instance.labels ?? {}) };
      const requiresTls = isStrict(documents.items, subject, rootNamespace);
      const [breakdown, connections] = await Promise.all([
        loadBreakdown(range, { ...narrowed, [isGateway ? "caller" : "service"]: countsFilter(service) }, traffic.findings),
        loadConnections(traffic, service),
      ]);
      data = { traffic, breakdown, connections, service, row, instances, requiresTls, documents: documents.items, concerns: documentsOf(documents.items, subject, rootNamespace) };
      if (row) askAgents(row.fqdn);
    },
    render,
  };
}
