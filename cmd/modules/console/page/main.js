// Chooses the view by the address, keeps it loaded while the tab is visible, and shows the states
// that all views share: loading, stale and failed.
import { showEntry } from "./entry/start.js";
import { ended, get } from "./lib/api.js";
import { h, patch } from "./lib/dom.js";
import { rememberFocus } from "./lib/focus.js";
import { moment, sentence } from "./lib/format.js";
import { problemsOf } from "./lib/problems.js";
import { page, segments } from "./lib/route.js";
import { caller, mayOpen } from "./lib/session.js";
import { loadStatus } from "./lib/status.js";
import { button, empty, header, link, linkButton, notice } from "./parts/blocks.js";
import { explainError } from "./parts/errors.js";
import { sidebar } from "./parts/shell.js";
import { mapView } from "./views/map.js";

const RETRY_MS = 3000;
const STATUS_MS = 15000;

/** Those of views/index.js, once they are loaded. @type {typeof import("./views/index.js").VIEWS | undefined} */
let views;

async function loadViews() {
  views ??= (await import("./views/index.js")).VIEWS;
}

/** Stands in until then. @type {View} */
const waitingView = { title: "weft", load: () => loadViews().then(open), render: () => null };

/** @type {View} */
const missingView = {
  title: "Not found",
  load: async () => {},
  render: () => [header("Not found"), empty("unknown", "The console has no such view", "Check the address.", linkButton("#/map", "Open the map"))],
};

/** @param {string} title */
function closedView(title) {
  const text = `Your credential is limited to ${caller.namespaces?.join(", ")}.`;
  return [header(title), h("div", { class: "card" }, empty("lock", "This view shows the whole mesh", text, linkButton("#/map", "Open the map")))];
}

const side = h("aside", { class: "sidebar" });
const main = h("main", { tabindex: -1 });

/** @type {{view: View, section: string, key: number, loadedAt?: number, error?: unknown, loads: number, refocus?: () => void}} */
let shown = { view: missingView, section: "", key: 0, loads: 0 };
let summary = { problems: 0, mesh: "", isCopy: false };
let timer = 0;

/** @param {unknown} error */
function failure(error) {
  const { title, detail, remedy } = explainError(error);
  const advice = [remedy, detail && h("span", { class: "detail" }, detail)];
  return [header(shown.view.title), h("div", { class: "card", role: "alert" }, empty("bad", title, advice, button("Try again", load)))];
}

function content() {
  const { view, loadedAt, error } = shown;
  const { title, detail, remedy } = explainError(error);
  if (loadedAt) {
    const stale = Boolean(error) && notice("warn", title, `What you see is from ${moment(loadedAt)}. ${remedy} `, h("span", { class: "muted" }, detail));
    const copy = summary.isCopy && notice("warn", "This server cannot follow etcd.", "It shows its last copy, and cannot change anything. See ", link("#/servers", "Servers"), ".");
    return [h("div", { role: "alert", class: "stale", "data-key": "stale" }, stale || copy), mayOpen(location.hash) ? view.render() : closedView(view.title)];
  }
  if (error) return failure(error);
  return [header(view.title), h("div", { class: "card loading", role: "status", "data-key": "loading" }, "Loading…")];
}

function draw() {
  const state = shown.error ? (shown.loadedAt ? "stale" : "failed") : shown.loadedAt ? "ready" : "loading";
  const refocus = rememberFocus();
  patch(side, sidebar(shown.section, summary.problems, summary.mesh));
  const show = (/** @type {string} */ name, /** @type {Child} */ children) =>
    patch(main, h("div", { class: "view", "data-key": shown.key, "data-state": name }, children));
  try {
    show(state, content());
  } catch (error) {
    show("failed", failure(error));
    reportError(error);
  }
  refocus();
}

async function load() {
  const mine = shown;
  const number = ++mine.loads;
  let error;
  clearTimeout(timer);
  if (ended.signal.aborted) return;
  try {
    if (!caller.name) Object.assign(caller, await get("/v1/whoami"));
    if (mayOpen(location.hash)) await mine.view.load();
  } catch (caught) {
    error = caught;
  }
  if (mine !== shown || number !== mine.loads) return;
  Object.assign(mine, error ? { error } : { error, loadedAt: Date.now() });
  const pause = error ? RETRY_MS : mine.view.every;
  if (pause) timer = setTimeout(() => document.hidden || load(), pause);
  draw();
  mine.refocus?.();
  mine.refocus = undefined;
  if (mine.key === 1 && number === 1) performance.mark("drawn");
  loadSummary();
  loadViews().catch(() => {}); // a view that needs them reports it
}

async function loadSummary() {
  const status = await loadStatus(STATUS_MS).catch(() => {}); // the view reports a lost server
  if (!status) return;
  const fresh = {
    problems: problemsOf(status).filter((problem) => problem.tone === "bad").length + (status.traffic ?? []).filter((finding) => finding.causedBy === undefined).length,
    mesh: status.trustDomain ?? "",
    isCopy: status.servers?.some((server) => server.self && server.state === "stale") ?? false,
  };
  if (JSON.stringify(fresh) === JSON.stringify(summary)) return;
  summary = fresh;
  draw();
}

function open() {
  let [section, view] = ["", missingView];
  try {
    const [first = "map", ...rest] = segments();
    section = first;
    if (first === "map") view = mapView();
    else view = views ? (views[`${first} ${rest.length}`]?.(...rest) ?? missingView) : waitingView;
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
  }
  if (ended.signal.aborted) return;
  document.querySelector("dialog")?.close();
  document.title = `${view.title} · weft`;
  shown = { view, section, key: shown.key + 1, loads: 0 };
  draw();
  load();
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  const box = main.querySelector("input[type=search]");
  const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
  if (event.key !== "/" || isTyping || !(box instanceof HTMLElement)) return;
  event.preventDefault();
  box.focus();
}

export function run() {
  Object.assign(page, { redraw: draw, reload: load });
  const skip = h("button", { type: "button", class: "button skip", onclick: () => main.focus() }, "Skip to the view");
  document.body.replaceChildren(h("div", { class: "shell" }, skip, side, main));
  ended.signal.addEventListener("abort", () => showEntry("The session has ended", sentence(String(ended.signal.reason))));
  addEventListener("hashchange", ({ oldURL, newURL }) => {
    const refocus = rememberFocus();
    open();
    if (oldURL.split("?")[0] === newURL.split("?")[0]) shown.refocus = refocus; // a filter or a range has changed
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  });
  addEventListener("keydown", onKey);
  document.addEventListener("visibilitychange", () => !document.hidden && (shown.view.every || shown.error) && load());
  open();
}
