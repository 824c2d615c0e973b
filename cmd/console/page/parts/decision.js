// The document that has decided about a call: its rule, and the change that brought it.
import { get, getYaml } from "../lib/api.js";
import { parseLabel } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { person } from "../lib/format.js";
import { to } from "../lib/route.js";
import { link, time } from "./blocks.js";
import { documentLink, yamlBlock } from "./code.js";

/** @typedef {{document?: string, rule?: number, file?: string, line?: number}} Place */
/** @typedef {Place & {yaml?: string, revision?: Revision}} Decision */

/** The revisions that changed a document, the newest first. @param {DocumentName} d @returns {Promise<Revision[]>} */
export async function revisionsOf(d, atLeast = 1) {
  const found = [];
  let next;
  for (let pages = 0; pages < 10 && found.length < atLeast && (pages === 0 || next); pages++) {
    const list = await get("/v1/revisions", { document: `${d.kind}/${d.namespace}/${d.name}`, continue: next });
    found.push(...list.items);
    next = list.continue;
  }
  return found;
}

/** The document may have been deleted since. @param {Place} place @returns {Promise<Decision>} */
export async function loadDecision(place) {
  const name = parseLabel(place.document ?? "");
  if (!name) return place;
  const [yaml, revisions] = await Promise.allSettled([getYaml(name), revisionsOf(name)]);
  return {
    ...place,
    yaml: yaml.status === "fulfilled" ? yaml.value : undefined,
    revision: revisions.status === "fulfilled" ? revisions.value[0] : undefined,
  };
}

/** @param {Place} place */
export function placeLine({ document, rule, file, line }) {
  const name = parseLabel(document ?? "");
  return name && h("span", { class: "place" },
    documentLink(name, { rule }), rule ? `, rule ${rule}` : "", file && line ? [" · ", h("code", {}, `${file}:${line}`)] : "");
}

/** @param {Decision} decision */
export function decisionBlock(decision) {
  const { yaml, rule, revision } = decision;
  return h("div", { class: "diff decision" },
    h("div", { class: "diff-head" },
      placeLine(decision),
      revision && h("span", { class: "muted" },
        "Last changed in ", link(to.revision(revision.revision), `revision ${revision.revision}`), ` by ${person(revision.who)}, `, time(revision.at))),
    yaml ? yamlBlock(yaml, rule, true) : h("p", { class: "padded muted" }, "The document cannot be read. It may have been deleted since."));
}
