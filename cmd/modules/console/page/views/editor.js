// Write documents, see findings at their lines and the effect on recent calls, and apply them.
import { ApiError, change, get, getYaml, path, withQuery } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { dropDraft, findDraft, keepDraft } from "../lib/drafts.js";
import { commandLine, plural } from "../lib/format.js";
import { go, page, parameters, to } from "../lib/route.js";
import { caller, mayEdit } from "../lib/session.js";
import { badge, button, card, command, empty, field, header, notice } from "../parts/blocks.js";
import { findingList, yamlBlock } from "../parts/code.js";
import { confirm, errorNotice } from "../parts/dialog.js";
import { changesAnything, effect, effectSummary, PREVIEW } from "../parts/effect.js";

const FILE = "console.yaml";
const CHECK_MS = 700;
const LEAST_LINES = 18;
const REFRESH_MS = 5000;
const VERSION_LINE = /^ *resourceVersion: .*\n/m;

const EXAMPLE = `apiVersion: networking.istio.io/v1
kind: VirtualService
metadata:
  name: web
  namespace: default
spec:
  hosts: [web]
  http:
    - route:
        - destination: {host: web}
      timeout: 2s`;

/** The stored text without `status`, which the server computes, and which changes by itself. @param {DocumentName} d */
async function storedText(d) {
  return (await getYaml(d)).replace(/^status:.*\n(?:(?: .*)?\n)*/m, "");
}

/** @param {Finding} finding */
function goToLine({ line = 1, column = 1 }) {
  const box = /** @type {HTMLTextAreaElement} */ (document.querySelector("textarea"));
  const lines = box.value.split("\n");
  const start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
  box.focus();
  box.setSelectionRange(start + column - 1, start + (lines[line - 1]?.length ?? 0));
}

/** @param {number} lines @param {Finding[]} findings */
function gutter(lines, findings) {
  return h("div", { class: "gutter", "aria-hidden": "true" }, Array.from({ length: lines }, (_, i) => {
    const found = findings.find((finding) => finding.line === i + 1);
    const isError = found?.severity === "error";
    return h("div", { class: found && (isError ? "bad" : "warn"), title: found?.detail }, found && (isError ? "✕ " : "! "), i + 1);
  }));
}

/** Compared with the empty revision 0, a document's difference is all of its text. @param {DocumentName} d @param {string} revision */
async function earlierText(d, revision) {
  /** @type {Revision} */
  const { results = [] } = await get(path`/v1/revisions/${revision}`, { from: 0 });
  const diff = results.find((r) => r.kind === d.kind && r.namespace === d.namespace && r.name === d.name)?.diff;
  if (!diff) throw new ApiError(404, { detail: `revision ${revision} has no ${d.kind} ${d.namespace}/${d.name}` });
  return diff.split("\n").filter((line) => line.startsWith("+")).map((line) => `${line.slice(1)}\n`).join("");
}

/** A document that was deleted has no text. @param {unknown} error */
function noText(error) {
  if (error instanceof ApiError && error.status === 404) return "";
  throw error;
}

/** @param {string} [kind] @param {string} [namespace] @param {string} [name] @returns {View} */
export function editorView(kind, namespace, name) {
  const edited = kind && namespace && name ? { kind, namespace, name } : undefined;
  const { revision } = parameters();
  const address = edited ? withQuery(to.editor(edited), { revision }) : "#/editor";
  /** The document as it is stored now. @type {string | undefined} */
  let stored;
  /** @type {import("../lib/drafts.js").Draft | undefined} */
  let discarded;
  /** What the server has said about `text`. @type {{text: string, findings: Finding[], preview?: Change, error?: unknown} | undefined} */
  let verdict;
  // `base` is the stored document from which the text began.
  let [text, base, timer, isPreviewing, isEarlier, resets] = ["", "", 0, false, false, 0];

  /** A dry run; the full one also tries the change on recent calls. @param {boolean} isFull */
  async function check(isFull) {
    const sent = text;
    clearTimeout(timer);
    if (!sent.trim()) return;
    isPreviewing ||= isFull;
    page.redraw();
    /** @type {NonNullable<typeof verdict>} */
    let found;
    try {
      /** @type {Change} */
      const result = await change("POST", withQuery("/v1/apply", { file: FILE, ...(isFull ? PREVIEW : { dryRun: true }) }), sent);
      found = { text: sent, findings: result.warnings, preview: isFull ? result : undefined };
    } catch (error) {
      const findings = error instanceof ApiError ? error.findings : [];
      found = { text: sent, findings, error: findings.length ? undefined : error };
    }
    if (sent === text && (isFull || verdict?.text !== sent || !verdict.preview)) verdict = found;
    if (isFull) isPreviewing = false;
    page.redraw();
  }

  /** @param {string} value */
  function setText(value) {
    text = value;
    if (text === base) dropDraft(address);
    else keepDraft(address, { text, base });
    clearTimeout(timer);
    timer = setTimeout(check, CHECK_MS, false);
    page.redraw();
  }

  /** @param {Change} first the preview of `text` */
  function apply(first) {
    const sent = text;
    let [preview, isValid] = [first, true];
    const changed = () => preview.results.filter((r) => r.result !== "unchanged");
    confirm({
      title: `Apply ${plural(changed().length, "document")}?`,
      verb: "Apply",
      async renew() {
        [verdict, isValid] = [undefined, false];
        preview = await change("POST", withQuery("/v1/apply", { file: FILE, ...PREVIEW }), sent);
        [verdict, isValid] = [{ text: sent, findings: preview.warnings, preview }, true];
        return changesAnything(preview);
      },
      body: () => isValid && [
        h("ul", {}, changed().map((r) => h("li", {}, `${r.kind} ${r.namespace}/${r.name} will be ${r.result}.`))),
        preview === first ? effectSummary(preview) : [findingList(preview.warnings), effect(preview)],
        field("Message for the history", "message"),
      ],
      command: ({ message }) => commandLine(["apply"], { file: FILE, message, "expect-revision": String(preview.revision) }),
      async run({ message }) {
        const made = await change("POST", withQuery("/v1/apply", { file: FILE, message, expectRevision: preview.revision }), sent);
        dropDraft(address);
        go(to.revision(made.revision));
      },
    });
  }

  /** Replace what is in the box. @param {import("../lib/drafts.js").Draft} draft */
  function startFrom(draft) {
    resets++;
    verdict = undefined;
    base = draft.base;
    setText(draft.text);
  }

  async function discard() {
    [discarded, isEarlier] = [{ text, base }, false];
    stored = edited ? await storedText(edited).catch(noText).catch(() => stored) : ""; // the next load reports an error
    startFrom({ text: stored ?? "", base: stored ?? "" });
  }

  function restore() {
    if (discarded) startFrom(discarded);
    discarded = undefined;
    page.redraw();
  }

  /** The text takes the version of the stored document, so that it may replace that. */
  function keepMine() {
    startFrom({ text: text.replace(VERSION_LINE, stored?.match(VERSION_LINE)?.[0] ?? ""), base: stored ?? "" });
  }

  function conflict() {
    return stored !== base && [
      notice("warn", `Somebody has ${stored ? "changed" : "deleted"} this document since you began.`,
        "Discard your text to start from the current state, or keep it to replace their change. ", button("Keep my text", keepMine, "quiet")),
      stored && card("As it is stored now", yamlBlock(stored)),
    ];
  }

  function render() {
    if (!mayEdit()) {
      const advice = "Ask an administrator for a credential with the role edit.";
      return [header("Editor"), h("div", { class: "card" }, empty("lock", `The role ${caller.role} cannot change documents`, advice))];
    }
    const current = verdict?.text === text ? verdict : undefined;
    const findings = verdict?.findings ?? [];
    const errors = findings.filter((finding) => finding.severity === "error").length;
    const lines = Math.max(LEAST_LINES, text.split("\n").length + 1);
    const preview = current?.preview;
    const state = !current || current.error ? null : errors ? badge("bad", plural(errors, "error")) : badge("good", "valid");
    const box = h("textarea", {
      "data-key": `text ${resets}`, "aria-label": "Documents", rows: lines, wrap: "off", spellcheck: "false", autocapitalize: "off", placeholder: EXAMPLE,
      oninput: (/** @type {{target: HTMLTextAreaElement}} */ event) => setText(event.target.value),
      onkeydown: (/** @type {KeyboardEvent} */ event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && check(true),
    }, text);
    return [
      header(edited ? `Edit ${edited.name}` : "Editor", edited ? `${edited.kind} in ${edited.namespace}` : "One or more documents in YAML, JSON or INI",
        text !== stored ? button("Discard", discard, "quiet") : discarded && button("Restore my text", restore, "quiet"),
        button("Preview", () => check(true), preview ? "" : "primary"),
        h("button", { type: "button", "data-key": "apply", class: "button primary", disabled: isPreviewing || !preview || !changesAnything(preview), onclick: () => preview && apply(preview) }, "Apply…")),
      conflict(),
      isEarlier && notice("info", `This began as the text of revision ${revision}.`, "Applying it also takes back all later changes of this document. The preview shows them."),
      h("div", { class: "columns", "data-key": "columns" },
        card(FILE, [h("div", { class: "editor" }, gutter(lines, findings), box), h("div", { "aria-live": "polite" }, findingList(findings, goToLine))], state),
        card("Effect", h("div", { class: "padded stack", "aria-live": "polite" },
          current?.error ? errorNotice(current.error)
          : preview ? effect(preview)
          : isPreviewing ? h("p", { class: "muted" }, "Trying the change on recent calls…")
          : empty("check", errors ? "Correct the errors first" : "Preview before you apply", "The preview (Ctrl+Enter) shows the difference, and the recent calls that would be refused or rerouted.")))),
      command(commandLine(["apply"], { file: FILE, "dry-run": true })),
    ];
  }

  return {
    title: "Editor",
    every: edited && REFRESH_MS,
    async load() {
      if (stored !== undefined) {
        stored = edited ? await storedText(edited).catch(noText) : "";
        if (text === base && stored !== base && stored) startFrom({ text: stored, base: stored });
        return;
      }
      const draft = findDraft(address);
      const earlier = edited && revision ? await earlierText(edited, revision) : undefined;
      stored = edited ? await storedText(edited).catch(earlier || draft ? noText : undefined) : "";
      [text, base, isEarlier] = [draft?.text ?? earlier ?? stored, draft?.base ?? stored, Boolean(earlier)];
    },
    render,
  };
}
