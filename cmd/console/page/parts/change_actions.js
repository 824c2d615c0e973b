// Changes of the configuration that begin with a dry run: rollback and deletion.
import { change, documentPath, withQuery } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { commandLine } from "../lib/format.js";
import { go, to } from "../lib/route.js";
import { caller } from "../lib/session.js";
import { field } from "./blocks.js";
import { confirm } from "./dialog.js";
import { changesAnything, effect, PREVIEW } from "./effect.js";

/**
 * The change is made only if the configuration is still the one that was previewed.
 * @param {{title: string, verb: string, text: string, method: string, target: string, words: (string | number)[], flags?: Record<string, string>, otherwise?: () => Child}} what
 */
function previewAndConfirm({ title, verb, text, method, target, words, flags, otherwise }) {
  /** @type {Change | undefined} */
  let preview;
  confirm({
    title,
    verb,
    isDangerous: true,
    isWide: true,
    otherwise,
    async prepare() {
      preview = await change(method, withQuery(target, PREVIEW));
      return preview !== undefined && changesAnything(preview);
    },
    body: () => preview && [h("p", {}, text), changesAnything(preview) && field("Message for the history", "message"), effect(preview)],
    command: ({ message }) => commandLine(words, { ...flags, message }),
    async run({ message }) {
      const made = await change(method, withQuery(target, { message, expectRevision: preview?.revision }));
      go(to.revision(made.revision));
    },
  });
}

/** @param {number} revision @param {number} current @param {() => Child} [otherwise] is offered if the server refuses */
export function rollBack(revision, current, otherwise) {
  const undone = current > revision + 1 ? `revisions ${revision + 1} to ${current}, whoever made them` : `revision ${revision + 1}`;
  const own = caller.namespaces?.filter((name) => name !== "*") ?? [];
  const scope = own.length ? ` in ${own.join(", ")}` : "";
  previewAndConfirm({
    title: `Roll back to revision ${revision}?`,
    verb: "Roll back",
    text: `All documents${scope} become what they were in revision ${revision}. This takes back ${undone}. The result is a new revision.`,
    otherwise,
    method: "POST",
    target: `/v1/revisions/${revision}/rollback`,
    words: ["rollback", revision],
  });
}

/** @param {DocumentName} d */
export function deleteDocument(d) {
  previewAndConfirm({
    title: `Delete ${d.kind} ${d.namespace}/${d.name}?`,
    verb: "Delete",
    text: "The document stays in the history, and a rollback restores it.",
    method: "DELETE",
    target: documentPath(d),
    words: ["delete", `${d.kind.toLowerCase()}/${d.name}`],
    flags: { namespace: d.namespace },
  });
}

/** @param {number} revision */
export function keepRevision(revision) {
  confirm({
    title: `Keep revision ${revision}?`,
    verb: "Keep it",
    body: () => h("p", {}, "The change is no longer undone at its deadline, and other changes are accepted again."),
    command: () => commandLine(["confirm", revision]),
    run: async () => void (await change("POST", `/v1/revisions/${revision}/confirm`)),
  });
}
