// The certificate authority, and the newest certificate of each identity on each host.
import { get, getRecent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { groupBy } from "../lib/flow.js";
import { byText, plural, sentence } from "../lib/format.js";
import { to } from "../lib/route.js";
import { badge, card, command, empty, facts, header, link, nothingFound, notice, padded, search, searched, table, time } from "../parts/blocks.js";

const DAY_MS = 86400000;

/** @param {string} notAfter @param {number} soonMs */
function validity(notAfter, soonMs = 0) {
  const left = Date.parse(notAfter) - Date.now();
  return left <= 0 ? badge("bad", "expired") : left < soonMs ? badge("warn", "ends soon") : badge("good", "valid");
}

/** @param {string} title @param {Certificate} c */
function authorityCard(title, c) {
  return card(title, padded(facts([["Subject", c.subject], ["Ends", time(c.notAfter)], ["SHA-256", h("code", {}, c.fingerprint)]])),
    validity(c.notAfter, 30 * DAY_MS));
}

/** @returns {View} */
export function certificatesView() {
  /** @type {Authority} */
  let authority;
  /** @type {IssuedCertificate[]} */
  let newest;
  /** @type {Map<string, string>} */
  let hostNames;
  let isCut = false;

  function render() {
    /** @type {Column<IssuedCertificate>[]} */
    const columns = [
      { title: "Identity", cell: (c) => h("code", {}, c.identity) },
      { title: "Host", cell: (c) => (hostNames.has(c.host) ? link(to.host(hostNames.get(c.host) ?? ""), hostNames.get(c.host)) : "removed") },
      { title: "State", cell: (c) => (hostNames.has(c.host) ? validity(c.notAfter) : badge("plain", "revoked")) },
      { title: "Ends", cell: (c) => time(c.notAfter) },
      { title: "Serial number", cell: (c) => h("code", { class: "muted" }, c.serial) },
    ];
    const rows = searched(newest, (c) => `${c.identity} ${hostNames.get(c.host)} ${c.serial}`);
    const none = newest.length ? nothingFound() : empty("lock", "No certificate has been issued", "A host gets its certificates when it joins.");
    return [
      header("Certificates", "Agents renew their certificates by themselves.", search("Find an identity")),
      authority.problems.map((text) => notice("bad", sentence(text))),
      authority.stage !== "steady" &&
        notice("info", `A rotation is in the stage “${authority.stage}”.`, `It waits for ${plural(authority.waitingCount, "host")}. weft ca status names them.`),
      h("div", { class: "columns", "data-key": "authority" }, authorityCard("Root", authority.root), authorityCard("Issuer", authority.issuer)),
      card("Issued", rows.length ? table("Certificates", columns, rows, (c) => c.serial) : none,
        isCut ? "Of the first 5,000; weft get certificates lists all" : "The newest for each identity and host"),
      command("weft ca status"),
    ];
  }

  return {
    title: "Certificates",
    every: 15000,
    async load() {
      /** @type {[Authority, {items: IssuedCertificate[], continue?: string}, Status]} */
      const [state, issued, status] = await Promise.all([get("/v1/authority"), get("/v1/certificates"), getRecent("/v1/status")]);
      const latestFirst = issued.items.sort((a, b) => byText(b.notAfter, a.notAfter));
      authority = state;
      isCut = Boolean(issued.continue);
      hostNames = new Map(status.hosts.filter((host) => host.state !== "ejected").map((host) => [host.id, host.name]));
      newest = [...groupBy(latestFirst, (c) => `${c.identity} ${c.host}`)].sort(([a], [b]) => byText(a, b)).map(([, group]) => group[0]);
    },
    render,
  };
}
