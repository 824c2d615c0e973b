// The details of the node or edge that is selected on the map.
import { h } from "../lib/dom.js";
import { judge, nameOf, requestFilter } from "../lib/flow.js";
import { parameters, setParameters, to } from "../lib/route.js";
import { countsFilter } from "../lib/traffic.js";
import { badge, button, iconButton, linkButton } from "../parts/blocks.js";
import { periodLabel } from "../parts/period.js";
import { addressOf, edgeBadges, figures, stateBadge } from "../parts/traffic.js";
import { captionOf } from "./drawing.js";

/** The namespaces that show their services on the map by namespace. */
export function expandedNamespaces() {
  return parameters().expanded?.split(",") ?? [];
}

/** @param {GraphNode} node */
function foldButton({ kind, name, namespace = "" }) {
  const expanded = expandedNamespaces();
  const show = (/** @type {string[]} */ names) => () => setParameters({ expanded: names.join(), selected: "" });
  if (kind === "namespace") return !parameters().namespace && button("Expand", show([...expanded, name]));
  return expanded.includes(namespace) && button(`Collapse ${namespace}`, show(expanded.filter((other) => other !== namespace)));
}

/** @param {GraphNode} node */
function aboutNode(node) {
  const address = addressOf(node);
  const isCalled = node.kind !== "gateway";
  return {
    title: nameOf(node),
    badges: [badge(...captionOf(node)), " ", stateBadge(node.flow)],
    actions: [
      address && linkButton(address, `Open ${node.kind === "external" ? "service" : node.kind}`, "primary"),
      foldButton(node),
      node.namespace && linkButton(to.map({ namespace: node.namespace, focus: node.name }), "Focus"),
      node.namespace && linkButton(to.requests(isCalled ? { service: requestFilter(node) } : { caller: node.name }), "Requests"),
    ],
  };
}

/** @param {GraphEdge} edge */
function aboutEdge(edge) {
  const { from, to: callee } = edge;
  const { state, tone } = judge(edge.flow);
  const isFailing = state === "failing" || state === "refused";
  const caller = from.kind === "namespace" || from.kind === "unknown" ? "" : from.name;
  const filter = { service: requestFilter(callee), caller, failed: isFailing, waiting: state === "waiting" };
  const asked = { caller: from.namespace ? `${from.namespace}/${from.name}` : from.name, service: requestFilter(callee), failed: isFailing || (tone === "warn" && edge.flow.total.failed + edge.flow.total.refused > 0) };
  return {
    title: `${nameOf(from)} → ${nameOf(callee)}`,
    badges: edgeBadges(edge),
    actions: callee.kind === "zone" ? [] : callee.kind === "namespace"
      ? linkButton(to.map({ namespace: callee.name }), `Open ${callee.name}`, "primary")
      : [
          linkButton(to.requests(callee.namespace ? filter : { ...filter, service: "" }), isFailing ? "Failed requests" : "Requests", "primary"),
          callee.namespace && linkButton(to.service(callee, { caller: caller && countsFilter(from) }), "Causes and instances"),
          callee.namespace && ["service", "host"].includes(from.kind) && linkButton(to.check(asked), "Check this call"),
        ],
  };
}

/** @param {GraphNode | GraphEdge} chosen @param {Totals} total @param {Period} period @param {() => void} close */
export function panel(chosen, total, period, close) {
  const { title, badges, actions } = "from" in chosen ? aboutEdge(chosen) : aboutNode(chosen);
  return h("section", { class: "card panel", "data-key": "panel", "aria-label": "Selection" },
    h("div", { class: "card-head" },
      h("div", { class: "actions" }, h("h2", {}, title), h("div", {}, badges), h("span", { class: "muted" }, periodLabel(period))),
      h("div", { class: "actions" }, actions,
        iconButton("Close the selection", "close", close))),
    h("div", { class: "figures joined" }, figures(total)));
}
