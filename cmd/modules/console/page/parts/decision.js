// The document that has decided about a call: its rule, and the change that brought it.
import { get, getYaml } from "../lib/api.js";
import { parseLabel, parsePolicy, POLICY_NAME } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { person } from "../lib/format.js";
import { to } from "../lib/route.js";
import { link, time } from "./blocks.js";
import { documentLink, yamlBlock } from "./code.js";

/** @typedef {{document?: string, rule?: number, file?: string, line?: number}} Place */
/** @typedef {Place & {yaml?: string, revision?: Revision, later?: Revision}} Decision `later` has changed it since the call */

/** The revisions that changed a document, the newest first, down to one that was made by the time `byMs`. @param {DocumentName} d @returns {Promise<Revision[]>} */
export async function revisionsOf(d, byMs = Infinity) {
  /** @type {Revision[]} */
  const found = [];
  let next;
  for (let pages = 0; pages < 10 && !found.some((r) => Date.parse(r.at) <= byMs) && (pages === 0 || next); pages++) {
    const list = await get("/v1/revisions", { document: `${d.kind}/${d.namespace}/${d.name}`, continue: next });
    found.push(...list.items);
    next = list.continue;
  }
  return found;
}

/** The document may have been deleted since. @param {Place} place @param {number} [atMs] the time of the call @returns {Promise<Decision>} */
export async function loadDecision(place, atMs = Infinity) {
  const name = parseLabel(place.document ?? "");
  if (!name) return place;
  const [yaml, revisions] = await Promise.allSettled([getYaml(name), revisionsOf(name, atMs)]);
  const all = revisions.status === "fulfilled" ? revisions.value : [];
  const revision = all.find((r) => Date.parse(r.at) <= atMs);
  return {
    ...place,
    yaml: yaml.status === "fulfilled" ? yaml.value : undefined,
    revision,
    later: all[0] === revision ? undefined : all[0],
  };
}

/** @param {Place} place */
export function placeLine({ document, rule, file, line }) {
  const name = parseLabel(document ?? "");
  return name && h("span", { class: "place" },
    documentLink(name, { rule }), rule ? `, rule ${rule}` : "", file && line ? [" · ", h("code", {}, `${file}:${line}`)] : "");
}

/** An agent's text, with a link for each rule of a policy. @param {string} text */
export function withPolicies(text) {
  return text.split(POLICY_NAME).map((part) => placeLine(parsePolicy(part) ?? {}) ?? part);
}

/** @param {Decision} decision */
export function decisionBlock(decision) {
  const { yaml, rule, revision, later } = decision;
  return h("div", { class: "diff decision" },
    h("div", { class: "diff-head" },
      placeLine(decision),
      revision && h("span", { class: "muted" },
        later ? "The call met the text of " : "Last changed in ", link(to.revision(revision.revision), `revision ${revision.revision}`), ` by ${person(revision.who ?? "")}, `, time(revision.at))),
    later && h("p", { class: "padded muted" }, "The document has changed since, last in ", link(to.revision(later.revision), `revision ${later.revision}`), "."),
    yaml ? yamlBlock(yaml, rule, true) : h("p", { class: "padded muted" }, "The document cannot be read. It may have been deleted since."));
}
