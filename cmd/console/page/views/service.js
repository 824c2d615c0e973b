// One service or gateway: its traffic, versions, instances, callers and documents.
import { ApiError, get, getRecent, getYaml } from "../lib/api.js";
import { documentsOf, isStrict, nameOfDocument } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { groupBy, idOf, isPlaintext, quantile, requestFilter, sumFlows } from "../lib/flow.js";
import { atMost, byText, commandLine, count, percent, plural, rate } from "../lib/format.js";
import { page, to } from "../lib/route.js";
import { mayEdit } from "../lib/session.js";
import { avoidedCard, loadAvoided } from "../parts/avoided.js";
import { badge, card, command, facts, header, link, linkButton, padded, table } from "../parts/blocks.js";
import { yamlBlock } from "../parts/code.js";
import { explainError } from "../parts/errors.js";
import { plot, shareOf } from "../parts/plot.js";
import { edgeBadges, figures, FLOW_COLUMNS, gapNotices, healthOf, partyLink, stateBadge } from "../parts/traffic.js";

const AVOIDED_EVERY_MS = 10000;

/** @type {Column<Instance>[]} */
const INSTANCE_COLUMNS = [
  { title: "Host", cell: (i) => (i.host ? link(to.host(i.host), i.host) : i.name) },
  { title: "Health", class: "wraps", cell: (i) => (i.withdrawn ? badge("bad", i.withdrawn) : i.lastResort ? badge("warn", "last resort") : badge("good", "serving")) },
  { title: "Address", cell: (i) => h("code", {}, i.dnsName ?? i.socket ?? i.address) },
  { title: "Version", cell: (i) => i.labels?.version ?? "–" },
  { title: "Locality", cell: (i) => i.locality ?? "–" },
  { title: "Labels", class: "wraps", cell: (i) => Object.entries(i.labels ?? {}).map(([name, value]) => [h("span", { class: "tag" }, `${name}=${value}`), " "]) },
];

/** One for each party at the other end. @param {Edge[]} edges @param {"from" | "to"} end @returns {Call[]} */
function callsBy(edges, end) {
  return [...groupBy(edges, (edge) => idOf(edge[end]))]
    .sort(([a], [b]) => byText(a, b))
    .map(([, group]) => ({ from: group[0].from, to: group[0].to, flow: sumFlows(group) }));
}

/** @param {string} title @param {Call[]} calls @param {"from" | "to"} end */
function callsCard(title, calls, end) {
  /** @type {Column<Call>[]} */
  const columns = [{ title: "Name", cell: (call) => partyLink(call[end]) }, { title: "State", cell: edgeBadges }, ...FLOW_COLUMNS];
  return card(title, calls.length ? table(title, columns, calls, (call) => idOf(call[end])) : h("p", { class: "padded muted" }, "None in the last hour."));
}

/** @param {Edge[]} edges those to the service @param {Instance[]} instances */
function versionsCard(edges, instances) {
  const flows = groupBy(edges, (edge) => edge.version ?? "");
  const hosts = groupBy(instances, (instance) => instance.labels?.version ?? "");
  const names = [...new Set([...hosts.keys(), ...flows.keys()])].sort((a, b) => Number(!a) - Number(!b) || byText(a, b));
  const whole = sumFlows(edges);
  /** @param {string} name */
  const version = (name) => {
    const flow = sumFlows(flows.get(name) ?? []);
    return h("div", { class: "version", "data-key": `version ${name}` },
      h("div", { class: "version-head" }, h("h3", {}, name || (hosts.has("") ? "No version" : "Reached no instance")), stateBadge(flow)),
      h("div", { class: "figure-value" }, whole.rate.requests ? percent(flow.rate.requests, whole.rate.requests) : "–", h("span", { class: "muted" }, " of the calls")),
      plot(flow.history ?? [], shareOf(whole.history ?? [])),
      facts([
        ["Rate", rate(flow.rate.requests)],
        ["Median", atMost(quantile(flow, 0.5))],
        ["p95", atMost(quantile(flow, 0.95))],
        ["Failed, 1 h", flow.hour.requests ? `${percent(flow.hour.failed + flow.hour.refused, flow.hour.requests)} of ${count(flow.hour.requests)}` : "no calls"],
        ["Instances", String(hosts.get(name)?.length ?? 0)],
      ]));
  };
  return names.some(Boolean) && card("Versions", h("div", { class: "figures joined" }, names.map(version)));
}

/** @param {Call[]} callers @param {Party} service @param {boolean} requiresTls */
function plaintextCard(callers, service, requiresTls) {
  const plain = callers.filter((call) => isPlaintext(call, "hour"));
  const row = (/** @type {Call} */ { from, flow }) =>
    h("li", {}, badge("warn", "plaintext", "plaintext"),
      h("div", {}, partyLink(from), ` · ${plural(flow.hour.plaintext, "call")} in the last hour`, flow.open > 0 && `, ${flow.open} open`));
  const verdict = requiresTls ? "Mutual TLS is required, so such calls are refused." : plain.length > 0 && "Requiring mutual TLS on all its ports would refuse those that still get through.";
  return card("Callers in plaintext", [
    plain.length > 0 && h("ul", { class: "list" }, plain.map(row)),
    padded(
      h("p", { class: "muted" }, plain.length === 0 && "None was seen in the last hour. ", verdict, " This command looks back a week:"),
      command(commandLine(["secure", service.name], { namespace: service.namespace, check: true }))),
  ]);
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
  /** @type {{traffic: Traffic, service: MeshService, row?: ServiceRow, instances: Instance[], requiresTls: boolean, concerns: import("../lib/documents.js").Concern[]}} */
  let data;
  /** By name and revision. @type {Map<string, string>} */
  const texts = new Map();
  /** @type {Avoided[]} */
  let avoided = [];
  let avoidedAt = -Infinity;

  /** All agents are asked, and one may be silent, so the page does not wait. @param {string} fqdn */
  async function refreshAvoided(fqdn) {
    if (performance.now() - avoidedAt < AVOIDED_EVERY_MS) return;
    avoidedAt = performance.now();
    avoided = await loadAvoided(fqdn);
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
    const { traffic, service, row, instances, concerns } = data;
    const incoming = traffic.edges.filter((edge) => idOf(edge.to) === idOf(service));
    const outgoing = traffic.edges.filter((edge) => idOf(edge.from) === idOf(service));
    const isGateway = service.kind === "gateway";
    const ports = row?.ports?.map((port) => `${port.number}${port.protocol ? `/${port.protocol}` : ""}`).join(", ");
    const callers = callsBy(incoming, "from");
    return [
      header([name, " ", badge(...healthOf(service))], [row?.fqdn ?? `Gateway in ${namespace}`, ports, row?.vip4].filter(Boolean).join(" · "),
        linkButton(to.map({ namespace, focus: name }), "Show on the map"),
        linkButton(to.requests(isGateway ? { caller: name } : { service: requestFilter(service) }), "Requests")),
      h("div", { class: "card figures joined", "data-key": "figures" }, figures(sumFlows(isGateway ? outgoing : incoming))),
      gapNotices(traffic),
      versionsCard(incoming, instances),
      card("Instances", instances.length
        ? table("Instances", INSTANCE_COLUMNS, instances)
        : h("p", { class: "padded muted" }, service.kind === "external" ? "Callers reach it by its name or address." : "No host offers it. Run weft status on the hosts that should.")),
      avoidedCard(avoided),
      !isGateway && callsCard("Callers", callers, "from"),
      outgoing.length > 0 && callsCard("Destinations", callsBy(outgoing, "to"), "to"),
      card("Routes and policies", concerns.length
        ? concerns.map(documentRow)
        : h("p", { class: "padded muted" }, "No document concerns it: all callers are allowed, and all instances share the calls.")),
      service.kind === "service" && plaintextCard(callers, service, data.requiresTls),
    ];
  }

  return {
    title: name,
    every: 2000,
    async load() {
      /** @type {[Traffic, {items: ServiceRow[]}, {items: {service: string, endpoints: {workloads: Instance[]}}[]}, {items: MeshDocument[]}, Status]} */
      const [traffic, services, endpoints, documents, status] = await Promise.all([
        get("/v1/traffic", { namespace, service: name, history: true }),
        getRecent("/v1/services"), getRecent("/v1/endpoints"), getRecent("/v1/all"), getRecent("/v1/status"),
      ]);
      const service = traffic.services.find((s) => s.namespace === namespace && s.name === name);
      if (!service) throw new ApiError(404, { detail: `the namespace ${namespace} has no service ${name}` });
      const isGateway = service.kind === "gateway";
      const row = services.items.find((s) => s.namespace === namespace && s.name === name);
      const instances = isGateway
        ? gatewayInstances(status.hosts, `${namespace}/${name}`)
        : (endpoints.items.find((e) => e.service === `${namespace}/${row?.fqdn}`)?.endpoints.workloads ?? []);
      const subject = { namespace, name, isGateway, fqdn: row?.fqdn ?? "", labels: instances.map((instance) => instance.labels ?? {}) };
      const requiresTls = isStrict(documents.items, subject, status.rootNamespace);
      data = { traffic, service, row, instances, requiresTls, concerns: documentsOf(documents.items, subject, status.rootNamespace) };
      if (row) refreshAvoided(row.fqdn);
    },
    render,
  };
}
