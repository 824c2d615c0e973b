// Calls of the public API (docs/reference/http-api.md), with the session's key.
import { sessionKey } from "../entry/start.js";

const READ_MS = 15000;
const WRITE_MS = 70000;

export class ApiError extends Error {
  /** @param {number} status 0: no response @param {{detail?: string, title?: string, errors?: Finding[], warnings?: Finding[]}} problem */
  constructor(status, problem) {
    super(problem.detail ?? problem.title ?? `status ${status}`);
    this.status = status;
    this.findings = [...(problem.errors ?? []), ...(problem.warnings ?? [])];
  }
}

/** Is signalled with the reason once the session has ended. */
export const ended = new AbortController();

/** @typedef {Record<string, string | number | boolean | null | undefined>} Parameters */

/** Empty parameters are left out. @param {string} path @param {Parameters} parameters */
export function withQuery(path, parameters) {
  const pairs = Object.entries(parameters).filter(([, value]) => value || value === 0);
  const query = pairs.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`).join("&");
  return query ? `${path}?${query}` : path;
}

/** A template tag that escapes each value as a segment. @param {TemplateStringsArray} texts @param {(string | number)[]} values */
export function path(texts, ...values) {
  return String.raw({ raw: texts }, ...values.map(encodeURIComponent));
}

/** @param {string} text */
function readProblem(text) {
  try {
    return JSON.parse(text);
  } catch {
    return { detail: text };
  }
}

/** @param {string} method @param {string} target @param {{body?: string, type?: string, accept?: string, ms?: number}} options */
async function send(method, target, { body, type = "application/json", accept = "application/json", ms = READ_MS }) {
  const headers = { "weft-console": sessionKey(), accept, "content-type": type };
  let response, text;
  try {
    response = await fetch(target, { method, headers, body, signal: AbortSignal.timeout(ms) });
    text = await response.text();
  } catch (error) {
    const isLate = error instanceof DOMException && error.name === "TimeoutError";
    throw new ApiError(isLate ? 504 : 0, { detail: isLate ? `no response within ${ms / 1000} s` : "no connection" });
  }
  if (response.ok) return text;
  const error = new ApiError(response.status, readProblem(text));
  if (response.status === 401) ended.abort(error.message);
  throw error;
}

/** @param {string} target @param {Parameters} [parameters] */
export async function get(target, parameters = {}) {
  return JSON.parse(await send("GET", withQuery(target, parameters), {}));
}

/** A POST that changes nothing. @param {string} target @param {object} question */
export async function ask(target, question) {
  return JSON.parse(await send("POST", target, { body: JSON.stringify(question) }));
}

/** @param {string} method @param {string} target @param {object | string} [content] a string is documents */
export async function change(method, target, content) {
  const options = typeof content === "string" ? { body: content, type: "text/plain" } : { body: JSON.stringify(content) };
  try {
    return JSON.parse(await send(method, target, { ...options, ms: WRITE_MS }));
  } finally {
    recent.clear();
  }
}

/** @param {DocumentName} d */
export function documentPath(d) {
  return path`/v1/namespaces/${d.namespace}/${d.kind}/${d.name}`;
}

/** @param {DocumentName} d */
export function getYaml(d) {
  return send("GET", documentPath(d), { accept: "application/yaml" });
}

/** @type {Map<string, {at: number, response: Promise<any>}>} */
const recent = new Map();

/** Like get(), for large lists: a response serves for `ms`, or until something is changed. @param {string} target */
export function getRecent(target, ms = 8000) {
  const kept = recent.get(target);
  if (kept && performance.now() - kept.at < ms) return kept.response;
  const response = get(target);
  recent.set(target, { at: performance.now(), response });
  response.catch(() => recent.delete(target));
  return response;
}
