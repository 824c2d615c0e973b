// The revisions of the configuration, and what one of them changed.
import { get, path, withQuery } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { commandLine, cut, person, plural, relative } from "../lib/format.js";
import { parameters, to } from "../lib/route.js";
import { caller, mayEdit } from "../lib/session.js";
import { badge, button, card, command, empty, header, link, linkButton, notice, table, time } from "../parts/blocks.js";
import { deleteDocument, keepRevision, revert, rollBack } from "../parts/change_actions.js";
import { diffList } from "../parts/code.js";

const PAGE = 50;

/** @param {Revision} r */
function documentsCell({ documents = [] }) {
  return [
    documents.slice(0, 3).map((d) => h("div", {}, h("span", { class: "kind" }, d.kind), ` ${d.namespace}/${d.name} `, h("span", { class: "tag" }, d.result))),
    documents.length > 3 && h("div", { class: "muted" }, `and ${documents.length - 3} more`),
  ];
}

/** @type {Column<Revision>[]} */
export const REVISION_COLUMNS = [
  { title: "Revision", cell: (r) => [link(to.revision(r.revision), `Revision ${r.revision}`), r.confirmBy && [" ", badge("warn", "unconfirmed")]] },
  { title: "When", cell: (r) => time(r.at) },
  { title: "Who", cell: (r) => person(r.who ?? "") },
  { title: "Action", cell: (r) => r.action ?? "–" },
  { title: "Message", class: "wraps", cell: (r) => cut(r.message ?? "", 160) || "–" },
];

/** @returns {View} */
export function historyView() {
  /** @type {{revision: number, items: Revision[], continue?: string}} */
  let list;

  const render = () => [
    header("History", `The mesh is at revision ${list.revision}.`, mayEdit() && linkButton("#/editor", "New change", "primary")),
    h("div", { class: "card", "data-key": "list" }, list.items.length
      ? table("Revisions", [...REVISION_COLUMNS, { title: "Documents", cell: documentsCell }], list.items, (r) => String(r.revision))
      : empty("history", !caller.readOwn ? "Nothing has been applied yet" : `None of ${list.continue ? "these" : "the"} revisions has changed your namespaces`, "Each change of the documents becomes a revision that can be taken back.")),
    list.continue && h("div", { class: "actions" }, linkButton(withQuery("#/history", { page: list.continue }), "Older revisions")),
    command("weft history"),
  ];

  return {
    title: "History",
    every: 5000,
    async load() {
      list = await get("/v1/revisions", { limit: PAGE, continue: parameters().page });
    },
    render,
  };
}

/** Ways to take back what a revision did to one document, and nothing else. @param {Revision} r */
function singleDocuments({ revision, results = [] }) {
  const own = results.filter((d) => d.result !== "unchanged" && mayEdit(d.namespace));
  const row = (/** @type {Result} */ d) =>
    h("li", {}, h("div", {}, `${d.kind} ${d.namespace}/${d.name}: `,
      d.result === "created"
        ? h("button", { type: "button", class: "link", onclick: () => deleteDocument(d) }, "delete it…")
        : link(withQuery(to.editor(d), { revision: revision - 1 }), "open its earlier text in the editor")));
  return own.length > 0 && card("Take back one document only", h("ul", { class: "list" }, own.slice(0, PAGE).map(row)),
    own.length > PAGE ? `the first ${PAGE} of ${own.length}` : "other documents stay as they are");
}

/** @param {string} number @returns {View} */
export function revisionView(number) {
  /** @type {Revision} */
  let r;
  let current = 0;

  function render() {
    const { revision, results = [] } = r;
    if (r.who === undefined) {
      return [header(`Revision ${revision}`, time(r.at)),
        h("div", { class: "card" }, empty("history", "This revision has changed nothing in your namespaces", "", linkButton("#/history", "History")))];
    }
    const isCurrent = revision === current;
    const later = plural(current - revision, "later revision");
    return [
      header([`Revision ${revision} `, isCurrent && badge("good", "in force")], [`${r.action ?? "change"} by ${person(r.who)}, `, time(r.at)],
        mayEdit() && [
          r.confirmBy && button("Keep it", () => keepRevision(revision), "primary"),
          revision > 0 && button("Take this change back", () => revert(revision, () => singleDocuments(r)), "caution"),
        ]),
      r.confirmBy && notice("warn", "This change awaits confirmation.", `Unless it is kept, it is undone ${relative(r.confirmBy)}.`),
      r.message && h("p", { class: "card padded" }, r.message),
      results.length ? diffList(results) : h("div", { class: "card" }, empty("history", "No difference to show", "The revision before it is no longer kept.")),
      singleDocuments(r),
      mayEdit() && !isCurrent && h("div", { class: "actions" },
        revision > 0 && button(`Take back this change and ${later}`, () => rollBack(revision - 1), "quiet"),
        button(`Keep this change, and take back the ${later}`, () => rollBack(revision), "quiet")),
      command(commandLine(["show", revision])),
    ];
  }

  return {
    title: `Revision ${number}`,
    every: 10000,
    async load() {
      [r, { revision: current }] = await Promise.all([get(path`/v1/revisions/${number}`), get("/v1/revisions", { limit: 1 })]);
    },
    render,
  };
}
