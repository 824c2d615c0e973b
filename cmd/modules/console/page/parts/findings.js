// The incidents in the traffic (/v1/traffic/findings), each with a link to its numbers.
import { namePolicies } from "../lib/documents.js";
import { h } from "../lib/dom.js";
import { FINDING_WORDS, nameOf } from "../lib/flow.js";
import { moment, plural, someOf, span } from "../lib/format.js";
import { between } from "../lib/range.js";
import { to } from "../lib/route.js";
import { badge, link } from "./blocks.js";

const MARGIN_MS = 120000;

/** One that has ended opens at its own time. @param {TrafficFinding} finding */
function addressOf({ service, host, active, since, until }) {
  const range = active ? { last: "", from: "", to: "" } : between(Date.parse(since) - MARGIN_MS, Math.min(Date.parse(until) + MARGIN_MS, Math.max(Date.now(), Date.parse(until))));
  if (service?.namespace) return to.service(service, range);
  return service ? to.map({ ...range, focus: service.name }) : host && to.host(host);
}

/** The findings that no other one of the list explains. @param {TrafficFinding[]} findings */
export function causesOf(findings) {
  const ids = new Set(findings.map((finding) => finding.id));
  return findings.filter(({ causedBy }) => causedBy === undefined || !ids.has(causedBy));
}

/** What a finding explains, folded; or what explains it. @param {TrafficFinding} finding @param {TrafficFinding[]} all @returns {Child} */
function relations({ id, causedBy, victims = [] }, all) {
  if (causedBy !== undefined) {
    const cause = all.find((other) => other.id === causedBy);
    return cause && h("div", { class: "related" }, "Caused by ", h("a", { href: addressOf(cause) }, namePolicies(cause.text)));
  }
  const folded = all.filter((other) => id !== undefined && other.causedBy === id);
  return folded.length > 0 && h("details", { class: "related" },
    h("summary", {}, victims.length ? `Affects ${someOf(victims.map(nameOf), 4)}` : plural(folded.length, "related finding")),
    folded.map((other) => h("div", {}, h("a", { href: addressOf(other) }, namePolicies(other.text)))));
}

/** @param {TrafficFinding} finding @param {TrafficFinding[]} all has its cause and its victims @param {boolean} [withRemedy] */
export function findingRow(finding, all, withRemedy) {
  const { kind, severity, active, since, until, text, change, instanceChange, remedy } = finding;
  const address = addressOf(finding);
  // With a key, the link that has the focus or is being clicked stays its own when the order changes.
  const key = [kind, finding.service?.namespace, finding.service?.name, finding.host, since].join(" ");
  return h("li", { class: `finding ${active ? "active" : "ended"}`, "data-key": key },
    active ? badge(severity === "error" ? "bad" : "warn", FINDING_WORDS[kind] ?? kind) : badge("plain", "ended", "history"),
    h("div", {},
      h(address ? "a" : "span", { href: address, class: "cause" }, namePolicies(text)), " ",
      h("span", { class: "when muted" }, active ? `Since ${moment(since)}` : span(since, until),
        change && [" · after ", link(to.revision(change.revision), `revision ${change.revision}`), ` (${change.summary}) at ${moment(change.time)}`],
        instanceChange && ` · after ${instanceChange.summary}`,
        withRemedy && remedy && [" · ", h("code", {}, remedy)]),
      relations(finding, all)));
}

/** A problem of a host or server in the same form. @param {Problem} problem */
export function problemRow({ where, host, text }) {
  return h("li", { class: "finding active", "data-key": `${where}: ${text}` }, badge("bad", host ? "host" : "server"),
    h("div", {}, h("a", { href: host ? to.host(host) : "#/problems", class: "cause" }, `${where}: ${text}`)));
}
