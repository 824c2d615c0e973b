// May A call B? The server predicts it, like `weft explain CALLER SERVICE`. Nothing is sent.
import { ask, getRecent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { requestFilter, splitPort } from "../lib/flow.js";
import { commandLine, moment, sentence } from "../lib/format.js";
import { page, parameters, setParameters, to } from "../lib/route.js";
import { avoidedCard, loadAvoided } from "../parts/avoided.js";
import { card, command, empty, field, header, link, notice, valuesOf } from "../parts/blocks.js";
import { decisionBlock, loadDecision, placeLine, withPolicies } from "../parts/decision.js";
import { errorNotice } from "../parts/dialog.js";
import { isUndecided } from "../parts/errors.js";
import { refusalOf, requestLine } from "../parts/hop.js";

const MOST_SUGGESTIONS = 2000;
const MOST_FAILURES = 50;
/** The fields that may be secrets. The address says only which of them were filled in. @type {Record<string, string>} */
const SECRET_FIELDS = { header: "header", token: "JWT" };

/** @typedef {{caller: string, service: string, port?: string, method?: string, path?: string}} Question */
/** @typedef {{question: Question, explanation: Explanation, failure?: Hop, decision?: import("../parts/decision.js").Decision, avoided: Avoided[]}} Prediction */

/** @param {string} id @param {string[]} values */
function suggestions(id, values) {
  return h("datalist", { id }, [...new Set(values)].sort().slice(0, MOST_SUGGESTIONS).map((value) => h("option", { value })));
}

/** @param {Step} step */
function stepRow(step) {
  return h("li", {}, h("strong", { class: "step-name" }, step.name), h("div", {}, h("p", {}, step.result), placeLine(step)));
}

/** The latest of these calls that was refused, or else that failed. @param {Question} question @returns {Promise<Hop | undefined>} */
async function findFailure({ caller, service, method, path }) {
  /** @type {Hops} */
  const { items } = await ask("/v1/requests", { caller: caller.split("/").at(-1), service, method, path, failed: true, limit: MOST_FAILURES });
  const latest = items.toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time));
  return latest.find((hop) => !hop.allowed) ?? latest[0];
}

/** @param {Hop} hop */
function failureNotice(hop) {
  return notice("bad", `${requestLine(hop)} ${hop.allowed ? "failed" : "was refused"} at ${moment(hop.time)}.`,
    refusalOf(hop) || withPolicies(sentence(hop.reason)), " ", hop.requestId && link(to.request(hop.requestId), "Open the request"));
}

/** About calls that have failed it is never green, because their headers are not recorded. @param {Prediction} prediction @param {boolean} isAboutFailures */
function verdict({ question: { caller, service, method, path }, explanation, failure }, isAboutFailures) {
  const asked = failure && !failure.method ? "a connection" : `${method || "GET"} ${path || "/"}`;
  if (!explanation.allowed) return notice("bad", `No, ${caller} may not call ${service}.`, `For ${asked}: `, sentence(explanation.steps.at(-1)?.result ?? ""));
  if (!isAboutFailures) return notice("good", `Yes, ${caller} may call ${service}.`, `For HTTP, this holds for ${asked}.`);
  return notice("warn", `The rules in force allow ${asked} without headers.`,
    !failure ? "No agent remembers a call that failed. Enter its method and path."
    : failure.method && failure.path === undefined ? "Your role does not see the path of the call that failed. Enter it to check that call."
    : "The call failed for another reason, or the rules have changed since.");
}

/** @returns {View} */
export function checkView() {
  /** @type {{callers: string[], services: string[]}} */
  let names;
  /** Undefined while the server is asked. @type {{prediction?: Prediction, refusal?: unknown} | undefined} */
  let answer;
  /** @type {Record<string, string>} */
  let secrets = { header: "", token: "" };
  let questions = 0;

  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  function onsubmit(event) {
    event.preventDefault();
    const { header, token, ...rest } = valuesOf(event.target);
    [secrets, answer] = [{ header, token }, undefined];
    setParameters({ ...rest, failed: "", with: Object.keys(secrets).filter((name) => secrets[name]).join() });
    page.reload();
  }

  function lostSecrets() {
    return Object.keys(SECRET_FIELDS).filter((name) => parameters().with?.split(",").includes(name) && !secrets[name]);
  }

  /** @returns {Promise<Prediction | undefined>} */
  async function predict() {
    const { caller, service: written, port: given, method, path, failed } = parameters();
    if (!caller || !written || lostSecrets().length > 0) return undefined;
    const [service, port = given] = splitPort(written);
    const failure = failed ? await findFailure({ caller, service, method, path }) : undefined;
    const question = { caller, service, port: port ?? (failure && splitPort(failure.service)[1]), method: failure?.method || method, path: failure?.path || path };
    const [name, ...value] = secrets.header.split(":");
    const headers = name ? { [name.trim()]: value.join(":").trim() } : undefined;
    /** @type {Explanation} */
    const explanation = await ask("/v1/explain", { ...question, headers, token: secrets.token || undefined });
    const last = explanation.steps.at(-1);
    const avoided = (await Promise.all(explanation.destinations.map((fqdn) => loadAvoided(fqdn, [explanation.host])))).flat();
    return { question, explanation, failure, avoided, decision: !explanation.allowed && last?.document ? await loadDecision(last) : undefined };
  }

  function result() {
    const lost = lostSecrets().map((name) => SECRET_FIELDS[name]);
    if (lost.length > 0) {
      return notice("warn", `The ${lost.join(" and the ")} of this check ${lost.length > 1 ? "are" : "is"} gone.`, "What may be secret is not kept in the address. Fill it in, and check again.");
    }
    if (!answer) return h("div", { class: "card loading", role: "status" }, "Checking…");
    if (answer.refusal) return errorNotice(answer.refusal);
    if (!answer.prediction) {
      return h("div", { class: "card" }, empty("check", "Choose a caller and a service", "You get the route, the endpoints and the policy that decides."));
    }
    const { question: { caller, service, port, method, path }, explanation, failure, decision, avoided } = answer.prediction;
    return [
      failure && failureNotice(failure),
      verdict(answer.prediction, Boolean(parameters().failed)),
      decision && decisionBlock(decision),
      card("Steps", h("ol", { class: "list" }, explanation.steps.map(stepRow))),
      avoidedCard(avoided),
      command(commandLine(["explain", caller, port ? `${service}:${port}` : service], { method, path, header: secrets.header, token: secrets.token && "TOKEN" })),
    ];
  }

  function render() {
    const given = { ...parameters(), ...(parameters().failed && answer?.prediction?.question) };
    return [
      header("Check a call", "May A call B? The server answers from the rules in force, and sends nothing."),
      h("form", { class: "card padded filters", "data-key": "form", "aria-label": "Call", onsubmit },
        field("Caller", "caller", { value: given.caller, required: true, list: "callers", placeholder: "service or host" }),
        field("Service", "service", { value: given.service, required: true, list: "services", placeholder: "web.shop:8080" }),
        field("Port", "port", { value: given.port, inputmode: "numeric", pattern: "[0-9]*", placeholder: "its only one" }),
        field("Method", "method", { value: given.method, placeholder: "GET" }),
        field("Path", "path", { value: given.path, placeholder: "/" }),
        field("Header", "header", { pattern: "[^:]+:.*", placeholder: "name: value" }),
        field("JWT", "token", { placeholder: "none" }),
        h("button", { class: "button primary" }, "Check"),
        suggestions("callers", names.callers), suggestions("services", names.services)),
      h("div", { class: "stack", "aria-live": "polite", "data-key": "result" }, result()),
    ];
  }

  return {
    title: "Check a call",
    async load() {
      const number = ++questions;
      /** @type {[Status, {items: ServiceRow[]}]} */
      const [status, services] = await Promise.all([getRecent("/v1/status"), getRecent("/v1/services")]);
      names = {
        callers: status.hosts.flatMap((host) => [host.name, ...host.services.map((name) => name.split("@")[0])]),
        services: services.items.map((s) => requestFilter({ kind: "service", ...s })),
      };
      const found = await predict().then((prediction) => ({ prediction }), (refusal) => {
        if (isUndecided(refusal)) throw refusal;
        return { refusal };
      });
      if (number === questions) answer = found;
    },
    render,
  };
}
