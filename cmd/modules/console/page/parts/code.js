// Documents, their differences, and findings about them.
import { linesOfRule, parseLabel } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { to } from "../lib/route.js";
import { badge, link } from "./blocks.js";

/** @param {string} line */
function highlight(line) {
  const [, indent, key, rest] = line.match(/^([\s-]*)([\w./-]+:)(\s.*|)$/) ?? [];
  return key ? [indent, h("span", { class: "key" }, key), rest] : line;
}

/** @param {string} label @param {Child} lines */
function block(label, lines) {
  return h("div", { class: "code scrolls", tabindex: 0, role: "group", "aria-label": label }, h("div", { class: "lines" }, lines));
}

/**
 * A document with one rule marked. An excerpt has no line numbers, since it stands beside the line of
 * the file that was applied, which is laid out differently.
 * @param {string} yaml @param {number} [rule]
 */
export function yamlBlock(yaml, rule, isExcerpt = false) {
  const [first, last] = linesOfRule(yaml, rule ?? 0) ?? [0, 0];
  const lines = yaml.trimEnd().split("\n").map((line, i) => {
    const isMarked = i + 1 >= first && i + 1 <= last;
    if (isExcerpt && first > 0 && (i + 1 < first - 3 || i + 1 > last + 2)) return null;
    return h("div", { class: isMarked ? "line marked" : "line" },
      h("span", { class: "number" }, i + 1 === first && "▶ ", !isExcerpt && i + 1), h(isMarked ? "mark" : "span", {}, highlight(line)));
  });
  return block("Document", lines);
}

/** @param {string} diff the hunks of a unified diff */
function diffBlock(diff) {
  /** @type {Record<string, string>} */
  const classes = { "+": "added", "-": "removed", "@": "hunk" };
  return block("Difference", diff.trimEnd().split("\n").map((line) =>
    h("div", { class: `line ${classes[line[0]] ?? ""}` },
      h("span", { class: "number" }, line[0] === "@" ? "" : line[0]), h("span", {}, line[0] === "@" ? line : line.slice(1)))));
}

/** @param {DocumentName} d @param {object} [query] */
export function documentLink(d, query) {
  return link(to.document(d, query), h("span", { class: "kind" }, d.kind), ` ${d.namespace}/${d.name}`);
}

/** What a change does to each document. @param {Result[]} results */
export function diffList(results) {
  return results.filter((r) => r.result !== "unchanged").map((r) =>
    h("div", { class: "diff" },
      h("div", { class: "diff-head" }, h("strong", {}, `${r.kind} ${r.namespace}/${r.name}`), h("span", { class: "tag" }, r.result)),
      r.secretChanged && h("p", { class: "padded muted" }, "A secret differs; it is not shown."),
      r.diff ? diffBlock(r.diff) : null));
}

/** @param {Finding[]} findings @param {(finding: Finding) => void} [goTo] shows its line */
export function findingList(findings, goTo) {
  /** @param {Finding} f */
  const place = (f) => {
    const document = parseLabel(f.object ?? "");
    if (goTo && f.line) return h("button", { type: "button", class: "link", onclick: () => goTo(f) }, `Line ${f.line}`);
    return document && !goTo ? documentLink(document) : f.object;
  };
  return findings.length > 0 && h("ul", { class: "list findings" }, findings.map((f) =>
    h("li", {},
      badge(f.severity === "error" ? "bad" : "warn", f.code),
      h("div", {}, place(f), h("p", {}, sentence(f.detail), " ", f.hint && h("span", { class: "muted" }, sentence(f.hint)))))));
}
