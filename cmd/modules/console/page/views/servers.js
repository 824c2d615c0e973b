// The servers of the mesh, like `weft server list`.
import { get, getRecent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { byText, count, plural, sentence } from "../lib/format.js";
import { problemsOf } from "../lib/problems.js";
import { to } from "../lib/route.js";
import { badge, card, command, facts, header, link, notice, padded, table, time } from "../parts/blocks.js";
import { problemList } from "./problems.js";

const LOOK = "Run systemctl status weft-server on its machine.";

/** What each state means, and what to do. @type {Record<string, [Tone, string]>} */
const STATES = {
  up: ["good", ""],
  stale: ["warn", "It cannot follow etcd, and serves its last copy. Its problems give the reason."],
  "cut-off": ["bad", "It cannot reach the writer or etcd, so its agents move to other servers. Check its network."],
  unreachable: ["bad", `It does not answer the other servers. Check the port of their link. ${LOOK}`],
  down: ["bad", `Its agents move to the other servers. ${LOOK} If the machine is gone, remove it with weft server remove.`],
};

/** @type {Column<Server>[]} */
const COLUMNS = [
  { title: "Name", cell: (s) => [h("strong", {}, s.name), s.self && [" ", h("span", { class: "tag" }, "answers this page")]] },
  { title: "State", cell: (s) => badge(STATES[s.state]?.[0] ?? "warn", s.state) },
  { title: "Role", cell: (s) => (s.writer ? "writer" : s.state === "down" ? "–" : "follower") },
  { title: "Address", class: "wraps", cell: (s) => h("code", {}, s.advertise) },
  { title: "Version", cell: (s) => s.version || "–" },
  { title: "Agents", class: "numeric", cell: (s) => (s.sessions === undefined ? "–" : count(s.sessions)) },
];

/** @param {Server} s */
function trouble(s) {
  const [tone, remedy] = STATES[s.state] ?? ["warn", ""];
  return tone !== "good" && notice(tone, `${s.name} is ${s.state}.`, remedy, " ", s.detail && h("span", { class: "muted" }, sentence(s.detail)));
}

/** @returns {View} */
export function serversView() {
  /** @type {Server[]} */
  let servers;
  /** @type {Status} */
  let status;

  function render() {
    const problems = problemsOf(status).filter((problem) => !problem.host);
    return [
      header("Servers", servers.length > 1
        ? `${plural(servers.length, "server")}. All serve agents, and the writer makes the changes.`
        : "One server. While it is down, traffic goes on, but nothing can be changed."),
      servers.map(trouble),
      !servers.some((s) => s.writer) && notice("bad", "No server is the writer.", "Nothing can be changed. The problems give the reason."),
      h("div", { class: "card", "data-key": "list" }, table("Servers", COLUMNS, servers, (s) => s.id)),
      command("weft server list"),
      problems.length > 0 && card("Problems", problemList(problems, false)),
      card("Mesh", padded(facts([
        ["Revision", link(to.revision(status.revision), String(status.revision))],
        ["Trust domain", status.trustDomain],
        ["Root namespace", status.rootNamespace],
        ["Size", `${plural(status.hosts.length, "host")}, ${plural(status.services, "service")}, ${plural(status.objects, "document")}`],
        ["Server's certificate ends", time(status.certificateNotAfter)],
      ]))),
    ];
  }

  return {
    title: "Servers",
    every: 3000,
    async load() {
      [{ items: servers }, status] = await Promise.all([get("/v1/servers"), getRecent("/v1/status")]);
      servers.sort((a, b) => byText(a.name, b.name));
    },
    render,
  };
}
