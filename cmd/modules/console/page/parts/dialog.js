// The confirmation before each action: what will happen, and the command that does the same.
import { ApiError } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { rememberFocus } from "../lib/focus.js";
import { page } from "../lib/route.js";
import { button, command, notice, valuesOf } from "./blocks.js";
import { findingList } from "./code.js";
import { explainError, isUndecided } from "./errors.js";

/**
 * @typedef {object} Action
 * @property {string} title
 * @property {string} [doneTitle] above what `run` returns
 * @property {string} verb on the button
 * @property {boolean} [isDangerous]
 * @property {boolean} [isWide]
 * @property {() => Promise<boolean>} [prepare] runs first; false: there is nothing to confirm
 * @property {() => Promise<boolean>} [renew] runs if somebody else's change came first; the default is `prepare`
 * @property {() => Child} [otherwise] what else can be done if the server refuses `prepare`
 * @property {() => Child} body what will happen, and the fields
 * @property {(values: Record<string, string>) => string} command
 * @property {(values: Record<string, string>) => Promise<Child | void>} run what it returns is shown
 */

/** @param {unknown} error @param {boolean} wasSent */
export function errorNotice(error, wasSent = false) {
  const { title, detail, remedy } = explainError(error);
  const doubt = wasSent && isUndecided(error) && " The change may have been made: look before you repeat it.";
  return [notice("bad", title, detail, " ", remedy, doubt), error instanceof ApiError && findingList(error.findings)];
}

/** @param {Action} action */
export async function confirm(action) {
  const form = h("form", { onsubmit: submit, oninput: draw });
  const dialog = h("dialog", { "aria-labelledby": "dialog-title", class: action.isWide && "wide", onclose }, form);
  const returnFocus = rememberFocus();
  /** @type {"preparing" | "ready" | "running" | "blocked" | "done"} */
  let state = action.prepare ? "preparing" : "ready";
  /** @type {() => Child} */
  let outcome = () => null;

  function onclose() {
    dialog.remove();
    returnFocus();
  }

  function draw() {
    const refocus = rememberFocus();
    const isOver = state === "done" || state === "blocked";
    const go = h("button", { class: `button ${action.isDangerous ? "danger" : "primary"}`, disabled: state !== "ready" }, action.verb);
    patch(form, [
      h("h2", { id: "dialog-title" }, (state === "done" && action.doneTitle) || action.title),
      h("div", { class: "dialog-body", "data-key": "body", tabindex: 0 },
        h("div", { role: "alert", "data-key": "outcome" }, outcome()),
        state === "preparing" ? h("p", { class: "muted" }, "Working out what would happen…") : state !== "done" && action.body()),
      !isOver && command(action.command(valuesOf(form))),
      h("div", { class: "actions", "data-key": "actions" }, button(isOver ? "Close" : "Cancel", () => dialog.close()), !isOver && go),
    ]);
    refocus();
  }

  /** @param {() => Promise<boolean>} preview */
  async function prepare(preview) {
    try {
      state = (await preview()) ? "ready" : "blocked";
    } catch (error) {
      [state, outcome] = ["blocked", () => [errorNotice(error), !isUndecided(error) && action.otherwise?.()]];
    }
  }

  /** The outcome is at the top of the body, which takes the focus so that a second Enter confirms nothing. */
  function showOutcome() {
    const body = /** @type {HTMLElement} */ (form.querySelector(".dialog-body"));
    body.scrollTop = 0;
    if (dialog.open) body.focus();
  }

  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault();
    state = "running";
    draw();
    try {
      const result = await action.run(valuesOf(form));
      [state, outcome] = ["done", () => result ?? null];
      if (!result) dialog.close();
    } catch (error) {
      const renew = error instanceof ApiError && error.status === 412 && (action.renew ?? action.prepare);
      outcome = () => (renew ? notice("bad", "Somebody else has made a change.", "Nothing was done. This is the new preview.") : errorNotice(error, true));
      if (renew) await prepare(renew);
      else state = "ready";
    }
    draw();
    draw();
    showOutcome();
    page.reload();
  }

  draw();
  draw(); // the command needs the fields
  document.body.append(dialog);
  dialog.showModal();
  if (!action.prepare) return;
  await prepare(action.prepare);
  draw();
  draw();
}
