// The documents of the mesh, and one of them with its history.
import { get, getYaml } from "../lib/api.js";
import { conditionsOf, kindOf, nameOfDocument } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { byText, commandLine, plural, sentence } from "../lib/format.js";
import { parameters, to } from "../lib/route.js";
import { caller, mayEdit } from "../lib/session.js";
import { badge, button, card, command, empty, header, link, linkButton, nothingFound, search, searched, table, time } from "../parts/blocks.js";
import { deleteDocument } from "../parts/change_actions.js";
import { yamlBlock } from "../parts/code.js";
import { revisionsOf } from "../parts/decision.js";
import { REVISION_COLUMNS } from "./history.js";

/** @type {Column<MeshDocument>[]} */
const COLUMNS = [
  { title: "Name", cell: (d) => link(to.document(nameOfDocument(d)), d.metadata.name) },
  { title: "Kind", cell: kindOf },
  { title: "Namespace", cell: (d) => d.metadata.namespace },
  { title: "Last change", cell: (d) => link(to.revision(Number(d.metadata.resourceVersion)), `Revision ${d.metadata.resourceVersion}`) },
  { title: "Created", cell: (d) => time(d.metadata.creationTimestamp) },
];

/** @param {MeshDocument} d */
function statusCell({ status }) {
  if (!status) return null;
  const conditions = conditionsOf(status);
  const flaw = conditions.find((condition) => condition.status !== "True");
  if (flaw) return [badge("bad", flaw.reason), h("div", { class: "muted" }, sentence(flaw.message))];
  return conditions.length ? badge("good", status.parents ? "Accepted" : "Programmed") : badge("warn", "not attached");
}

/** Only documents of the Gateway API have one. @type {Column<MeshDocument>} */
const STATUS_COLUMN = { title: "Status", class: "wraps", cell: statusCell };

/** @param {MeshDocument} d */
const keyOf = (d) => `${d.metadata.namespace} ${kindOf(d)} ${d.metadata.name}`;

/** @returns {View} */
export function documentsView() {
  /** @type {MeshDocument[]} */
  let all;

  function render() {
    const rows = searched(all, keyOf);
    const columns = all.some((d) => d.status) ? [...COLUMNS, STATUS_COLUMN] : COLUMNS;
    const none = all.length ? nothingFound()
      : caller.readOwn ? empty("document", "Your namespaces have no document", "Documents of other namespaces may apply to your services.")
      : empty("document", "The mesh has no document", "Without documents, every service may call every other.");
    return [
      header("Documents", plural(all.length, "document"), search("Find a document"), mayEdit() && linkButton("#/editor", "New document", "primary")),
      h("div", { class: "card", "data-key": "list" }, rows.length ? table("Documents", columns, rows, keyOf) : none),
      command("weft get all --all-namespaces"),
    ];
  }

  return {
    title: "Documents",
    every: 15000,
    async load() {
      all = (await get("/v1/all")).items;
      all.sort((a, b) => byText(keyOf(a), keyOf(b)));
    },
    render,
  };
}

/** @param {string} kind @param {string} namespace @param {string} name @returns {View} */
export function documentView(kind, namespace, name) {
  const d = { kind, namespace, name };
  let yaml = "";
  /** @type {Revision[]} */
  let revisions;

  const render = () => [
    header(name, `${kind} in ${namespace}`,
      mayEdit(namespace) && [linkButton(to.editor(d), "Edit", "primary"), button("Delete", () => deleteDocument(d), "caution")]),
    h("div", { class: "diff", "data-key": "text" }, yamlBlock(yaml, Number(parameters().rule))),
    command(commandLine(["get", `${kind.toLowerCase()}/${name}`], { namespace, output: "yaml" })),
    revisions.length > 0 && card("Changes", table("Changes", REVISION_COLUMNS, revisions)),
  ];

  return {
    title: name,
    every: 15000,
    async load() {
      [yaml, revisions] = await Promise.all([getYaml(d), revisionsOf(d)]);
    },
    render,
  };
}
