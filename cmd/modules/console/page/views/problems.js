// Everything that needs an operator, each with its remedy.
import { getRecent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { problemsOf } from "../lib/problems.js";
import { to } from "../lib/route.js";
import { caller } from "../lib/session.js";
import { loadStatus } from "../lib/status.js";
import { badge, card, command, empty, header, link } from "../parts/blocks.js";
import { findingList } from "../parts/code.js";
import { causesOf, findingRow } from "../parts/findings.js";

const MOST_SHOWN = 200;

/** @param {Problem[]} problems */
export function problemList(problems, withPlace = true) {
  /** @type {Record<string, string>} */
  const words = { bad: "problem", warn: "warning", info: "note" };
  const row = (/** @type {Problem} */ p) =>
    h("li", {}, badge(p.tone, words[p.tone]),
      h("div", {},
        withPlace && h("strong", {}, link(p.host ? to.host(p.host) : "#/servers", p.where)), " ", p.code && h("span", { class: "tag" }, p.code),
        h("p", {}, p.text),
        p.remedy && h("p", { class: "muted" }, p.remedy)));
  return h("ul", { class: "list" }, problems.slice(0, MOST_SHOWN).map(row),
    problems.length > MOST_SHOWN && h("li", { class: "muted" }, `weft status lists ${problems.length - MOST_SHOWN} more.`));
}

/** @returns {View} */
export function problemsView() {
  /** @type {Problem[]} */
  let problems;
  /** @type {Finding[]} */
  let findings;
  /** @type {TrafficFinding[]} */
  let traffic;

  const render = () => [
    header("Problems", "A problem goes away by itself when its cause is gone."),
    traffic.length > 0 && card("Calls", h("ul", { class: "list" }, causesOf(traffic).slice(0, MOST_SHOWN).map((finding) => findingRow(finding, traffic, true)))),
    card(caller.readOwn ? "Hosts" : "Servers and hosts", problems.length ? problemList(problems) : empty("good", "No problems", "All hosts are connected, and none reports a problem.")),
    !caller.readOwn && command("weft status"),
    card("Documents", findingList(findings.slice(0, MOST_SHOWN)) || empty("good", "No findings", "The analysis has nothing to say about the documents."),
      findings.length > 0 && plural(findings.length, "finding")),
    command("weft analyze"),
  ];

  return {
    title: "Problems",
    every: 5000,
    async load() {
      const [status, analysis] = await Promise.all([loadStatus(0), getRecent("/v1/analysis", 30000)]);
      problems = problemsOf(status);
      traffic = status.traffic ?? [];
      findings = [...analysis.errors, ...analysis.warnings];
    },
    render,
  };
}
