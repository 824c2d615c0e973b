// May A call B? The server predicts it, like `weft explain CALLER SERVICE`. Nothing is sent.
import { ask, getRecent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { requestFilter } from "../lib/flow.js";
import { commandLine, sentence } from "../lib/format.js";
import { page, parameters, setParameters } from "../lib/route.js";
import { avoidedCard, loadAvoided } from "../parts/avoided.js";
import { card, command, empty, field, header, notice, valuesOf } from "../parts/blocks.js";
import { decisionBlock, loadDecision, placeLine } from "../parts/decision.js";
import { errorNotice } from "../parts/dialog.js";
import { isUndecided } from "../parts/errors.js";

const MOST_SUGGESTIONS = 2000;

/** @param {string} id @param {string[]} values */
function suggestions(id, values) {
  return h("datalist", { id }, [...new Set(values)].sort().slice(0, MOST_SUGGESTIONS).map((value) => h("option", { value })));
}

/** @param {Step} step */
function stepRow(step) {
  return h("li", {}, h("strong", { class: "step-name" }, step.name), h("div", {}, h("p", {}, step.result), placeLine(step)));
}

/** @returns {View} */
export function checkView() {
  /** @type {{callers: string[], services: string[]}} */
  let names;
  /** @type {{explanation?: Explanation, decision?: import("../parts/decision.js").Decision, avoided?: Avoided[], refusal?: unknown}} */
  let answer = {};
  /** These may be secrets, so they stay out of the address. */
  let hidden = { header: "", token: "" };

  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  function onsubmit(event) {
    event.preventDefault();
    const { header, token, ...rest } = valuesOf(event.target);
    hidden = { header, token };
    setParameters(rest);
    page.reload();
  }

  async function predict() {
    const { caller, service, port, method, path } = parameters();
    if (!caller || !service) return {};
    const [name, ...value] = hidden.header.split(":");
    const headers = name ? { [name.trim()]: value.join(":").trim() } : undefined;
    try {
      /** @type {Explanation} */
      const explanation = await ask("/v1/explain", { caller, service, port, method, path, headers, token: hidden.token || undefined });
      const last = explanation.steps.at(-1);
      const avoided = (await Promise.all(explanation.destinations.map((fqdn) => loadAvoided(fqdn, [explanation.host])))).flat();
      return { explanation, avoided, decision: !explanation.allowed && last?.document ? await loadDecision(last) : undefined };
    } catch (refusal) {
      if (isUndecided(refusal)) throw refusal;
      return { refusal };
    }
  }

  function result() {
    const { explanation, decision, refusal } = answer;
    const { caller, service, port, method, path } = parameters();
    if (refusal) return errorNotice(refusal);
    if (!explanation) {
      return h("div", { class: "card" }, empty("check", "Choose a caller and a service", "You get the route, the endpoints and the policy that decides."));
    }
    return [
      explanation.allowed
        ? notice("good", `Yes, ${caller} may call ${service}.`)
        : notice("bad", `No, ${caller} may not call ${service}.`, sentence(explanation.steps.at(-1)?.result ?? "")),
      decision && decisionBlock(decision),
      card("Steps", h("ol", { class: "list" }, explanation.steps.map(stepRow))),
      avoidedCard(answer.avoided ?? []),
      command(commandLine(["explain", caller, port ? `${service}:${port}` : service], { method, path, header: hidden.header, token: hidden.token && "TOKEN" })),
    ];
  }

  function render() {
    const given = parameters();
    return [
      header("Check a call", "May A call B? The server answers from the rules in force, and sends nothing."),
      h("form", { class: "card padded filters", "data-key": "form", "aria-label": "Call", onsubmit },
        field("Caller", "caller", { value: given.caller, required: true, list: "callers", placeholder: "service or host" }),
        field("Service", "service", { value: given.service, required: true, list: "services", placeholder: "web.shop" }),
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
      /** @type {[Status, {items: ServiceRow[]}]} */
      const [status, services] = await Promise.all([getRecent("/v1/status"), getRecent("/v1/services")]);
      names = {
        callers: status.hosts.flatMap((host) => [host.name, ...host.services.map((name) => name.split("@")[0])]),
        services: services.items.map((s) => requestFilter({ kind: "service", ...s })),
      };
      answer = await predict();
    },
    render,
  };
}
