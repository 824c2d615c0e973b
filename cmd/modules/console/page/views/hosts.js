// The hosts with the tokens that let new ones in, and one host.
import { ApiError, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { byText, commandLine, person, plural, someOf } from "../lib/format.js";
import { conditionOf, problemsOfHost } from "../lib/problems.js";
import { to } from "../lib/route.js";
import { caller, isAdmin } from "../lib/session.js";
import { loadStatus, stoppedOf } from "../lib/status.js";
import { countsFilter, loadCounts } from "../lib/traffic.js";
import { badge, button, card, command, empty, facts, header, link, linkButton, nothingFound, padded, search, searched, table, time } from "../parts/blocks.js";
import { createToken, drainedOf, hostActions, revokeToken } from "../parts/host_actions.js";
import { problemList } from "./problems.js";

const RECENT_S = 20;

/** @param {Host} host */
function conditionBadge(host, hasFailingCalls = false) {
  const [tone, text] = conditionOf(host);
  if (tone === "good" && hasFailingCalls) return badge("bad", "calls fail");
  const isDrained = text === "withdrawn" && drainedOf(host).length === host.withdrawn.length;
  return badge(tone, !isDrained ? text : host.withdrawn.length < host.services.length ? "partly drained" : "drained");
}

/** @param {string} endpoints of a host */
function inPlainWords(endpoints) {
  return ["in use", "withdrawn", "removed"].includes(endpoints) ? endpoints : "used if no other is";
}

/** The server's `endpoints` only says whether the host is present, whatever its services do. @param {Host} host */
function endpointsOf({ endpoints, services, withdrawn }) {
  if (services.length === 0) return "none";
  if (endpoints !== "in use" || withdrawn.length === 0) return inPlainWords(endpoints);
  return withdrawn.length === services.length ? "not in use" : `${services.length - withdrawn.length} of ${services.length} in use`;
}

/** @type {Column<Host>[]} */
const HOST_COLUMNS = [
  { title: "Name", cell: (host) => link(to.host(host.name), host.name) },
  { title: "State", cell: (host) => conditionBadge(host) },
  { title: "Address", cell: (host) => h("code", {}, host.address) },
  { title: "Services", class: "wraps", cell: (host) => someOf(host.services.map((name) => name.replace(/^default\//, "")), 4) || "–" },
  { title: "Agent", cell: (host) => host.version ?? "–" },
  { title: "Revision", class: "numeric", cell: (host) => host.revision ?? "–" },
  { title: "Last seen", cell: (host) => time(host.lastSeen) },
];

/** @param {JoinToken[]} tokens */
function tokensCard(tokens) {
  /** @type {Column<JoinToken>[]} */
  const columns = [
    { title: "ID", cell: (token) => h("code", {}, token.id) },
    { title: "Uses left", cell: (token) => `${token.usesLeft} of ${token.uses}${token.approval ? ", with approval" : ""}` },
    { title: "Services", class: "wraps", cell: (token) => someOf(token.services, 4) || "any free name" },
    { title: "Expires", cell: (token) => time(token.expires) },
    { title: "Created by", cell: (token) => person(token.creator) },
  ];
  if (isAdmin()) columns.push({ title: "Action", cell: (token) => button("Revoke", () => revokeToken(token), "quiet") });
  return card("Valid join tokens", tokens.length
    ? table("Join tokens", columns, tokens, (token) => token.id)
    : h("p", { class: "padded muted" }, "None. No host can join until an administrator creates one."));
}

/** A list of many hosts is read less often. @param {MeshState} status */
export function pauseFor(status) {
  return Math.max(3000, status.hosts.length * 3);
}

/** @returns {View} */
export function hostsView() {
  /** @type {MeshState} */
  let status;
  /** @type {JoinToken[]} */
  let tokens;

  function render() {
    const order = ["info", "bad", "warn", "good", "plain"];
    const rank = (/** @type {Host} */ host) => order.indexOf(conditionOf(host)[0]);
    const rows = searched(status.hosts, (host) => `${host.name} ${host.address} ${host.services}`)
      .toSorted((a, b) => rank(a) - rank(b) || byText(a.name, b.name));
    const none = status.hosts.length > 0
      ? nothingFound()
      : empty("host", "No host has joined yet", "A host joins with a token and weft join.", isAdmin() && command("weft token create"));
    return [
      header("Hosts", `${plural(status.hosts.length, "host")}, ${status.hosts.filter((host) => host.connected).length} connected`,
        search("Find a host"), isAdmin() && button("Create a token", createToken, "primary")),
      h("div", { class: "card", "data-key": "list" }, rows.length ? table("Hosts", HOST_COLUMNS, rows, (host) => host.id) : none),
      !caller.readOwn && tokensCard(tokens.filter((token) => token.state === "valid")),
    ];
  }

  return {
    title: "Hosts",
    async load() {
      [status, { items: tokens }] = await Promise.all([loadStatus(0), caller.readOwn ? { items: [] } : get("/v1/tokens")]);
      this.every = pauseFor(status);
    },
    render,
  };
}

/** The services at which most tries have just failed. That also finds a stopped program whose port the agent cannot see. @param {Host} host */
async function loadFailing(host) {
  const { rows } = await loadCounts({ isLive: true, seconds: RECENT_S, query: { last: `${RECENT_S}s` } }, { by: "service", instance: host.name });
  return rows.flatMap(({ service, calls, failed, tries }) => (service && 2 * (failed + tries - calls) > tries ? [countsFilter(service)] : []));
}

/** @param {Host} host @param {string} key @param {string[]} failing */
function serviceBadge(host, key, failing) {
  const withdrawn = host.withdrawn.find((w) => w.name === key);
  if (withdrawn) return badge(withdrawn.reason === "standby" ? "plain" : "warn", withdrawn.reason);
  if (!host.connected) return badge("warn", inPlainWords(host.endpoints));
  if (stoppedOf(host).includes(key)) return badge("bad", "not serving");
  return failing.includes(key) ? badge("bad", "calls fail") : badge("good", "serving");
}

/** @param {Host} host @param {string[]} failing */
function servicesCard(host, failing) {
  /** @param {string} key NAMESPACE/NAME[@INSTANCE] */
  const row = (key) => {
    const [namespace, name] = key.split(/[/@]/);
    return h("li", {}, serviceBadge(host, key, failing), link(to.service({ kind: "service", namespace, name }), key));
  };
  return card("Services", host.services.length ? h("ul", { class: "list" }, host.services.map(row)) : h("p", { class: "padded muted" }, "It offers none."));
}

/** @param {string} name @returns {View} */
export function hostView(name) {
  /** @type {Host[]} */
  let hosts;
  /** @type {Host} */
  let host;
  /** @type {string[]} */
  let failing = [];
  let isGone = false;

  function render() {
    if (isGone) {
      return [header(host.name), h("div", { class: "card" }, empty("host", "This host is no longer listed", "It was refused, removed or renamed.", linkButton("#/hosts", "All hosts")))];
    }
    const problems = problemsOfHost(host);
    return [
      header([host.name, " ", conditionBadge(host, failing.some((key) => host.services.includes(key)))], host.address,
        host.connected && linkButton(to.requests({ host: host.name }), "Requests"), isAdmin() && hostActions(host, hosts)),
      problems.length > 0 && card("Problems", problemList(problems, false)),
      h("div", { class: "columns", "data-key": "columns" },
        card("Agent", padded(facts([
          ["ID", h("code", {}, host.id)],
          ["Joined", time(host.joined)],
          ["Last seen", time(host.lastSeen)],
          ["Server", host.server],
          ["Version", host.version],
          ["TLS library", host.tlsLibrary],
          ["Revision", host.revision !== undefined && link(to.revision(host.revision), String(host.revision))],
          ["Capture", host.capture],
          ["Endpoints", endpointsOf(host)],
          ["Certificate ends", host.certificateNotAfter && time(host.certificateNotAfter)],
          ["May offer", [...host.grants, ...(host.unrestricted ? ["any free name"] : [])].join(", ")],
          ["Granted labels", host.labelGrants?.join(", ")],
        ]))),
        servicesCard(host, failing)),
      command(commandLine(["describe", "host", host.name])),
    ];
  }

  return {
    title: name,
    async load() {
      const status = await loadStatus(0);
      const named = status.hosts.filter((x) => x.name === name || x.id === name);
      isGone = named.length === 0;
      if (isGone && !host) throw new ApiError(404, { detail: `no host has the name ${name}` });
      [hosts, host] = [status.hosts, named.find((x) => x.state !== "ejected") ?? named[0] ?? host];
      failing = host.connected ? await loadFailing(host) : [];
      this.every = pauseFor(status);
    },
    render,
  };
}
