// The list of services and gateways.
import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { groupBy, idOf, sumFlows } from "../lib/flow.js";
import { byText, plural } from "../lib/format.js";
import { badge, command, empty, header, nothingFound, search, searched, table } from "../parts/blocks.js";
import { FLOW_COLUMNS, gapNotices, healthOf, partyLink, stateBadge } from "../parts/traffic.js";

const MOST_PLOTS = 300; // edges

/** @type {Column<MeshService & {flow: Flow}>[]} */
const COLUMNS = [
  { title: "Name", cell: partyLink },
  { title: "Namespace", cell: (s) => s.namespace },
  { title: "Instances", cell: (s) => badge(...healthOf(s)) },
  { title: "Calls", cell: (s) => stateBadge(s.flow) },
  ...FLOW_COLUMNS,
];

/** @returns {View} */
export function servicesView() {
  /** @type {Traffic} */
  let traffic;

  function render() {
    const made = groupBy(traffic.edges, (edge) => idOf(edge.from));
    const received = groupBy(traffic.edges, (edge) => idOf(edge.to));
    const rows = searched(traffic.services, (s) => `${s.name}.${s.namespace}`)
      .map((s) => ({ ...s, flow: sumFlows((s.kind === "gateway" ? made : received).get(idOf(s)) ?? []) }))
      .sort((a, b) => byText(`${a.namespace} ${a.name}`, `${b.namespace} ${b.name}`));
    const none = traffic.services.length > 0
      ? nothingFound()
      : empty("service", "The mesh has no service yet", "Register one on a host that has joined.", command("weft service add web port=8080"));
    return [
      header("Services", plural(traffic.services.length, "service"), search("Find a service")),
      h("div", { class: "card", "data-key": "list" }, rows.length ? table("Services", COLUMNS, rows, idOf) : none),
      gapNotices(traffic),
    ];
  }

  return {
    title: "Services",
    every: 3000,
    async load() {
      traffic ??= await get("/v1/traffic");
      traffic = await get("/v1/traffic", { history: traffic.edges.length <= MOST_PLOTS });
    },
    render,
  };
}
