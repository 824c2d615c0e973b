// Changes of the configuration that begin with a dry run: revert, rollback and deletion.
import { change, documentPath, withQuery } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { commandLine } from "../lib/format.js";
import { go, to } from "../lib/route.js";
import { caller } from "../lib/session.js";
import { field } from "./blocks.js";
import { findingList } from "./code.js";
import { confirm } from "./dialog.js";
import { changesAnything, effect, PREVIEW } from "./effect.js";

/**
 * The change is made only if the configuration is still the one that was previewed.
 * @param {{title: string, verb: string, text: (current: number) => string, method: string, target: string, words: (string | number)[], flags?: Record<string, string>, otherwise?: () => Child}} what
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
      preview = await change(method, withQuery(target, PREVIEW)).catch((error) => {
        preview = undefined; // the former one no longer holds
        throw error;
      });
      return preview !== undefined && changesAnything(preview);
    },
    body: () => preview && [
      h("p", {}, text(preview.revision)),
      findingList(preview.warnings),
      preview.opensAccess && h("div", { "data-key": `access ${preview.revision}` }, field("Let those callers in again", "openAccess", { type: "checkbox", required: true })),
      changesAnything(preview) && field("Message for the history", "message"),
      effect(preview),
    ],
    command: ({ message, openAccess }) => commandLine(words, { ...flags, "open-access": Boolean(openAccess), message }),
    async run({ message, openAccess }) {
      const made = await change(method, withQuery(target, { message, openAccess: openAccess && "true", expectRevision: preview?.revision }));
      go(to.revision(made.revision));
    },
  });
}

/** The namespaces to which the caller's changes are limited, as the end of a phrase. */
function ownScope() {
  const own = caller.namespaces?.filter((name) => name !== "*") ?? [];
  return own.length ? ` in ${own.join(", ")}` : "";
}

/** @param {number} revision @param {() => Child} otherwise is offered if the server refuses */
export function revert(revision, otherwise) {
  previewAndConfirm({
    title: `Take back revision ${revision}?`,
    verb: "Take back",
    text: () => `This takes back only what revision ${revision} changed${ownScope()}. Later revisions stay. The result is a new revision.`,
    otherwise,
    method: "POST",
    target: `/v1/revisions/${revision}/revert`,
    words: ["revert", revision],
  });
}

/** @param {number} revision */
export function rollBack(revision) {
  const undone = (/** @type {number} */ current) =>
    current > revision + 1 ? `revisions ${revision + 1} to ${current}, whoever made them` : `revision ${revision + 1}`;
  previewAndConfirm({
    title: `Roll back to revision ${revision}?`,
    verb: "Roll back",
    text: (current) => `All documents${ownScope()} become what they were in revision ${revision}. This takes back ${undone(current)}. The result is a new revision.`,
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
    text: () => "The document stays in the history, and a rollback restores it.",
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
