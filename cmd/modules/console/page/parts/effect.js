// The preview of a change: what a dry run says about calls, hosts and documents.
import { h } from "../lib/dom.js";
import { plural, shortName, someOf } from "../lib/format.js";
import { badge, notice, table } from "./blocks.js";
import { diffList } from "./code.js";

/** The parameters of a dry run that has all this. */
export const PREVIEW = { dryRun: true, diff: true, calls: true, hosts: "all" };

/** @param {Change} change */
export function changesAnything(change) {
  return change.results.some((r) => r.result !== "unchanged" && r.result !== "absent");
}

/** @param {string} text */
const brief = (text) => text.replace(/[\w-]+\.[\w-]+\.svc\.[\w.-]+/g, shortName);

/** @type {Column<AffectedCall>[]} */
const CALL_COLUMNS = [
  { title: "Effect", cell: (c) => (c.effect === "refused" ? badge("bad", "refused", "refused") : badge("warn", c.effect)) },
  { title: "Call", cell: (c) => [`${c.caller} → ${brief(c.service)}`, h("div", { class: "muted" }, `${c.method ?? ""} ${c.path ?? ""}`)] },
  { title: "Now", cell: (c) => brief(c.before ?? ""), class: "wraps" },
  { title: "Afterwards", cell: (c) => brief(c.after ?? ""), class: "wraps" },
];

/** @param {Change} change */
export function effectSummary({ calls, ports, refused, hosts = [] }) {
  const refusals = calls?.affected.filter((call) => call.effect === "refused").length ?? 0;
  const reroutes = (calls?.affected.length ?? 0) - refusals;
  const silent = [...new Set([...(calls?.silent ?? []), ...(refused?.unknown ?? [])])];
  const reach = `${plural(hosts.length, "host")} will get the change${hosts.length ? `: ${someOf(hosts)}` : ""}.`;
  const outcomes = Object.entries({ refused: refusals, rerouted: reroutes })
    .filter(([, n]) => n > 0)
    .map(([word, n]) => `${plural(n, "kind")} of recent ${n === 1 ? "call" : "calls"} would be ${word}`);
  const lockedOut = (refused?.callers ?? []).map((c) => `${c.host ?? c.address} → ${c.service}:${c.port}`);
  const opened = (ports?.affected ?? []).filter((p) => p.effect === "opened").map((p) => `${p.service}:${p.port} (${p.reason})`);
  const isPartial = silent.length > 0 || calls?.incomplete || Boolean(calls?.skipped) || Boolean(ports?.skipped);
  return [
    opened.length > 0 && notice("warn", "More callers would be admitted:", someOf(opened)),
    calls && (refusals + reroutes > 0
      ? notice(refusals ? "bad" : "warn", `${outcomes.join(", and ")}.`, reach)
      : notice(isPartial ? "info" : "good", `No recent call is refused or rerouted (${plural(calls.examined, "kind")} examined).`, reach)),
    lockedOut.length > 0 && notice("bad", "Plaintext callers would be refused:", someOf(lockedOut)),
    isPartial &&
      notice("info", "This preview is not complete.",
        silent.length > 0 && `No complete report from ${someOf(silent)}. `,
        Boolean(calls?.skipped) && `${plural(calls?.skipped ?? 0, "kind")} of call could not be judged. `,
        Boolean(ports?.skipped) && `The ports of ${plural(ports?.skipped ?? 0, "host")} were not examined. `,
        calls?.incomplete && "Some agents have seen more kinds of calls than they keep."),
  ];
}

/** @param {Change} change */
export function effect(change) {
  if (!changesAnything(change)) return notice("info", "Nothing would change.", "The mesh has these documents already.");
  const affected = change.calls?.affected ?? [];
  return h("div", { class: "stack" },
    effectSummary(change),
    affected.length > 0 && h("div", { class: "diff" }, table("Affected calls", CALL_COLUMNS, affected)),
    diffList(change.results));
}
