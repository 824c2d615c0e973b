// The address of the view, which is the fragment: #/SECTION/SEGMENT/...?PARAMETERS.
import { path, withQuery } from "./api.js";

/** The shell fills this in. `redraw` renders the view again, and `reload` loads it first. */
export const page = { redraw() {}, reload() {} };

export function segments() {
  return location.hash.split("?")[0].split("/").slice(1).map(decodeURIComponent);
}

export function parameters() {
  return Object.fromEntries(new URLSearchParams(location.hash.split("?").slice(1).join("?")));
}

/** Change parameters without leaving the view. @param {import("./api.js").Parameters} changes */
export function setParameters(changes) {
  history.replaceState(null, "", withQuery(location.hash.split("?")[0], { ...parameters(), ...changes }));
  page.redraw();
}

/** @param {string} address */
export function go(address) {
  if (location.hash === address) page.reload();
  else location.hash = address;
}

/** The addresses of the views. */
export const to = {
  map: (query = {}) => withQuery("#/map", query),
  service: (/** @type {Party} */ s) => path`#/services/${s.namespace ?? ""}/${s.name}`,
  requests: (query = {}) => withQuery("#/requests", query),
  request: (/** @type {string} */ id) => path`#/requests/${id}`,
  check: (query = {}) => withQuery("#/check", query),
  host: (/** @type {string} */ name) => path`#/hosts/${name}`,
  revision: (/** @type {number} */ number) => `#/history/${number}`,
  document: (/** @type {DocumentName} */ d, query = {}) => withQuery(path`#/documents/${d.kind}/${d.namespace}/${d.name}`, query),
  editor: (/** @type {DocumentName} */ d) => path`#/editor/${d.kind}/${d.namespace}/${d.name}`,
};
