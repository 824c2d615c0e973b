// The details of the node or edge that is selected on the map.
import { h } from "../lib/dom.js";
import { judge, nameOf, requestFilter } from "../lib/flow.js";
import { to } from "../lib/route.js";
import { badge, linkButton } from "../parts/blocks.js";
import { icon } from "../parts/icons.js";
import { addressOf, edgeBadges, figures, stateBadge } from "../parts/traffic.js";
import { captionOf } from "./drawing.js";

/** @param {GraphNode} node */
function aboutNode(node) {
  const address = addressOf(node);
  const isCalled = node.kind !== "gateway";
  return {
    title: nameOf(node),
    badges: [badge(...captionOf(node)), " ", stateBadge(node.flow)],
    actions: [
      address && linkButton(address, `Open ${node.kind === "external" ? "service" : node.kind}`, "primary"),
      node.namespace && linkButton(to.map({ namespace: node.namespace, focus: node.name }), "Focus"),
      node.namespace && linkButton(to.requests(isCalled ? { service: requestFilter(node) } : { caller: node.name }), "Requests"),
    ],
  };
}

/** @param {GraphEdge} edge */
function aboutEdge(edge) {
  const { from, to: callee } = edge;
  const isFailing = judge(edge.flow).tone === "bad";
  const caller = from.kind === "namespace" || from.kind === "unknown" ? "" : from.name;
  const filter = { service: requestFilter(callee), caller, failed: isFailing };
  const asked = { caller: from.namespace ? `${from.namespace}/${from.name}` : from.name, service: requestFilter(callee) };
  return {
    title: `${nameOf(from)} → ${nameOf(callee)}`,
    badges: edgeBadges(edge),
    actions: callee.kind === "namespace"
      ? linkButton(to.map({ namespace: callee.name }), `Open ${callee.name}`, "primary")
      : [
          linkButton(to.requests(callee.namespace ? filter : { ...filter, service: "" }), isFailing ? "Failed requests" : "Requests", "primary"),
          callee.namespace && ["service", "host"].includes(from.kind) && linkButton(to.check(asked), "Check this call"),
        ],
  };
}

/** @param {GraphNode | GraphEdge} chosen @param {() => void} close */
export function panel(chosen, close) {
  const { title, badges, actions } = "from" in chosen ? aboutEdge(chosen) : aboutNode(chosen);
  return h("section", { class: "card panel", "data-key": "panel", "aria-label": "Selection" },
    h("div", { class: "card-head" },
      h("div", { class: "actions" }, h("h2", {}, title), h("div", {}, badges)),
      h("div", { class: "actions" }, actions,
        h("button", { type: "button", class: "icon-button", "aria-label": "Close the selection", onclick: close }, icon("close")))),
    h("div", { class: "figures joined" }, figures(chosen.flow)));
}
