// The sites of `weft publish`, with their certificates.
import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { to } from "../lib/route.js";
import { badge, command, empty, header, link, notice, nothingFound, search, searched, table, time } from "../parts/blocks.js";

const SOON_MS = 14 * 86400000;

/** @type {Record<string, string>} */
const RESTRICTIONS = { allow: "by address", login: "login", password: "password" };

/** @param {Site} site */
function certificateState({ certificate: c }) {
  if (c.state === "missing") return c.ordering ? badge("info", "being ordered") : badge("bad", "missing");
  if (c.state === "expired") return badge("bad", "expired");
  if (c.lacks?.length) return badge("bad", `not for ${c.lacks.join(", ")}`);
  if (c.state === "former") return badge("warn", "being replaced");
  if (c.problem) return badge("warn", "not renewed");
  return !c.acme && Date.parse(c.notAfter ?? "") - Date.now() < SOON_MS ? badge("warn", "ends soon") : badge("good", "valid");
}

/** @type {Column<Site>[]} */
const COLUMNS = [
  { title: "Hosts", class: "wraps", cell: (s) => link(to.document({ kind: "Gateway", namespace: s.namespace, name: s.name }), s.hosts.join(", ")) },
  { title: "Destination", cell: (s) => h("code", {}, s.destination ?? "–") },
  { title: "Served by", class: "wraps", cell: (s) => (s.gateways.length ? s.gateways.map((g, i) => [i > 0 && ", ", link(to.host(g.host), g.host), g.problem ? [" ", badge("bad", "down")] : null]) : badge("bad", "no gateway")) },
  { title: "Access", cell: (s) => s.restrictions.map((name) => RESTRICTIONS[name] ?? name).join(", ") || "public" },
  { title: "Certificate", cell: certificateState },
  { title: "Ends", cell: (s) => time(s.certificate.notAfter) },
  { title: "Next order", cell: (s) => time(s.certificate.nextOrder) },
];

/** @param {Site} site */
function failedOrder({ hosts, certificate }) {
  const tone = certificate.state === "missing" || certificate.state === "expired" ? "bad" : "warn";
  return Boolean(certificate.problem) &&
    notice(tone, `The order for ${hosts[0]} has failed.`, sentence(certificate.problem ?? ""), " Repeat weft publish to try again at once.");
}

/** @returns {View} */
export function sitesView() {
  /** @type {Site[]} */
  let sites;

  function render() {
    const rows = searched(sites, (s) => `${s.hosts.join(" ")} ${s.destination}`);
    const none = sites.length
      ? nothingFound()
      : empty("gateway", "No site is published", "weft publish serves a service over HTTPS.", command("weft publish --help"));
    return [
      header("Sites", "What weft publish serves at the gateways.", search("Find a site")),
      rows.map(failedOrder),
      rows.map((s) => s.problem ? notice("bad", sentence(s.problem)) : null),
      rows.flatMap((s) => s.gaps ?? []).map((gap) => notice("warn", sentence(gap))),
      h("div", { class: "card", "data-key": "list" }, rows.length ? table("Sites", COLUMNS, rows, (s) => `${s.namespace}/${s.name}`) : none),
      sites.length > 0 && command("weft publish"),
    ];
  }

  return {
    title: "Sites",
    every: 5000,
    async load() {
      ({ items: sites } = await get("/v1/sites"));
    },
    render,
  };
}
