// Requests as they end, like `weft tap`.
import { ask } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { splitPort } from "../lib/flow.js";
import { clock, commandLine, count, cut, duration, shortName } from "../lib/format.js";
import { go, page, parameters, to } from "../lib/route.js";
import { isAdmin } from "../lib/session.js";
import { button, command, empty, field, header, link, notice, table, valuesOf } from "../parts/blocks.js";
import { withPolicies } from "../parts/decision.js";
import { errorNotice } from "../parts/dialog.js";
import { isUndecided } from "../parts/errors.js";
import { leads, requestLine, resultBadge, sideOf, toneOf } from "../parts/hop.js";
import { silenceNotice } from "../parts/traffic.js";

const FIRST = 25;
const KEPT = 100;

/** @type {Column<Hop & {key: string}>[]} */
const COLUMNS = [
  { title: "Time (UTC)", cell: (hop) => (hop.requestId ? link(to.request(hop.requestId), clock(hop.time)) : clock(hop.time)) },
  { title: "Result", cell: resultBadge },
  { title: "Caller", cell: (hop) => cut(hop.caller, 40) },
  { title: "Service", cell: (hop) => cut(shortName(hop.service), 40) },
  { title: "Request", cell: (hop) => h("code", { title: hop.path }, cut(requestLine(hop), 48)) },
  { title: "Duration", class: "numeric", cell: (hop) => duration(hop.durationMs) },
  { title: "Seen by", cell: (hop) => [hop.host, " ", h("span", { class: "tag" }, sideOf(hop))] },
  { title: "Reason", class: "wraps muted", cell: (hop) => (toneOf(hop) === "good" ? "" : [withPolicies(hop.reason), !hop.requestId && toneOf(hop) === "bad" && leads(hop)]) },
];

/** @param {Record<string, string>} given */
function filterForm(given) {
  const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const { id, ...filter } = valuesOf(event.target);
    go(id ? to.request(id) : to.requests(filter));
  };
  const text = (/** @type {string} */ label, /** @type {string} */ name, /** @type {string} */ placeholder) =>
    field(label, name, { value: given[name], placeholder });
  return h("form", { class: "card padded filters", "data-key": "filters", "aria-label": "Filter", onsubmit },
    text("Service", "service", "web.shop"), text("Caller", "caller", "name or IP"), text("Method", "method", "GET"),
    isAdmin() && text("Path begins with", "path", "/cart"), text("Status", "status", "503 or 5xx"), text("Host", "host", "any"),
    text("Request or trace ID", "id", "opens it"),
    field("Failed", "failed", { type: "checkbox", value: "true", checked: Boolean(given.failed) }),
    field("Waiting", "waiting", { type: "checkbox", value: "true", checked: Boolean(given.waiting) }),
    h("button", { class: "button primary" }, "Filter"));
}

/** @returns {View} */
export function requestsView() {
  const given = parameters();
  const { caller, method, path, status, host } = given;
  const service = given.service && splitPort(given.service)[0]; // records do not have the port
  const [failed, waiting] = [Boolean(given.failed), Boolean(given.waiting)];
  const question = { service, caller, method, path, status, failed, waiting, hosts: host ? [host] : undefined };
  /** @type {(Hop & {key: string})[]} */
  let hops = [];
  /** @type {Hops | undefined} */
  let last;
  /** @type {object | undefined} */
  let after;
  /** @type {unknown} */
  let refusal;
  let [isPaused, isLoading, keys] = [false, false, 0];

  function togglePause() {
    isPaused = !isPaused;
    page.reload();
  }

  /** The rows must not move away from under the pointer or the focus. */
  function isHeld() {
    return document.querySelector("main tbody:hover, main tbody:focus-within") !== null;
  }

  async function load() {
    if (isLoading || (last && (isPaused || isHeld()))) return;
    isLoading = true;
    try {
      last = /** @type {Hops} */ (await ask("/v1/requests", { ...question, ...(waiting ? { limit: KEPT } : { after, limit: after ? KEPT : FIRST }) }));
      after = { ...after, ...last.next }; // a silent host keeps its cursor
      hops = [...last.items.map((hop) => ({ ...hop, key: String(keys++) })), ...(waiting ? [] : hops)].slice(0, KEPT);
      refusal = undefined;
    } catch (error) {
      if (isUndecided(error)) throw error;
      refusal = error; // the form stays, so that the filter can be corrected
    } finally {
      isLoading = false;
    }
  }

  const render = () => [
    header("Requests", isPaused ? "Paused" : isHeld() ? "Held while you point at the list" : "Live. Both agents of a call report it: the caller's as “out”, the service's as “in”.",
      button(isPaused ? "Resume" : "Pause", togglePause)),
    filterForm(given),
    Boolean(refusal) && errorNotice(refusal),
    last && silenceNotice(last),
    Boolean(last?.missed) && notice("info", "Not all requests are shown.", `${count(last?.missed ?? 0)} more have ended. A filter leaves room for others.`),
    h("div", { class: "card", "data-key": "list" }, hops.length
      ? table("Requests", COLUMNS, hops, (hop) => hop.key)
      : empty("requests", "No request matches yet", "New ones appear here as they end. Agents remember only their latest requests.")),
    command(commandLine(["tap"], { service, source: caller, method, path, status, host, failed, waiting })),
  ];

  return { title: "Requests", every: 1000, load, render };
}
