// The address of the view, which is the fragment: #/SECTION/SEGMENT/...?PARAMETERS.
import { path, withQuery } from "./api.js";

/** The shell fills this in. `redraw` renders the view again, and `reload` loads it first. */
export const page = { redraw() {}, reload() {} };

export function segments() {
  return location.hash.split("?")[0].replace(/\/+$/, "").split("/").slice(1).map(decodeURIComponent);
}

export function parameters() {
  return Object.fromEntries(new URLSearchParams(location.hash.split("?").slice(1).join("?")));
}

/** The address of this view with other parameters. @param {import("./api.js").Parameters} changes */
export function addressWith(changes) {
  return withQuery(location.hash.split("?")[0] || "#/map", { ...parameters(), ...changes });
}

/** Change parameters without leaving the view. @param {import("./api.js").Parameters} changes */
export function setParameters(changes) {
  history.replaceState(null, "", addressWith(changes));
  page.redraw();
}

/** The views of traffic pass their time range on to each other. @param {string} address @param {import("./api.js").Parameters} query */
function withRange(address, query) {
  const { last, from, to } = parameters();
  return withQuery(address, { last, from, to, ...query });
}

/** @param {string} address */
export function go(address) {
  if (location.hash === address) page.reload();
  else location.hash = address;
}

/** The addresses of the views. */
export const to = {
  map: (query = {}) => withRange("#/map", query),
  services: () => withRange("#/services", {}),
  service: (/** @type {Party} */ s, query = {}) => withRange(path`#/services/${s.namespace ?? ""}/${s.name}`, query),
  requests: (query = {}) => withQuery("#/requests", query),
  request: (/** @type {string} */ id) => path`#/requests/${id}`,
  check: (query = {}) => withQuery("#/check", query),
  host: (/** @type {string} */ name) => path`#/hosts/${name}`,
  revision: (/** @type {number} */ number) => `#/history/${number}`,
  document: (/** @type {DocumentName} */ d, query = {}) => withQuery(path`#/documents/${d.kind}/${d.namespace}/${d.name}`, query),
  editor: (/** @type {DocumentName} */ d) => path`#/editor/${d.kind}/${d.namespace}/${d.name}`,
};
