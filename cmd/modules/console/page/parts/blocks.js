// The building blocks of views.
import { h } from "../lib/dom.js";
import { count, relative } from "../lib/format.js";
import { parameters, setParameters } from "../lib/route.js";
import { mayOpen } from "../lib/session.js";
import { icon } from "./icons.js";

const TABLE_ROWS = 200;

/** @param {Child} title @param {Child} [subtitle] @param {Child[]} actions */
export function header(title, subtitle, ...actions) {
  return h("header", { class: "view-header", "data-key": "header" },
    h("div", {}, h("h1", {}, title), h("p", { class: "muted" }, subtitle)),
    h("div", { class: "actions" }, actions));
}

/** @param {string} title @param {Child} body @param {Child} [aside] */
export function card(title, body, aside) {
  return h("section", { class: "card", "data-key": title },
    h("div", { class: "card-head" }, h("h2", {}, title), aside && h("div", { class: "muted" }, aside)),
    body);
}

/** @param {Child[]} children */
export function padded(...children) {
  return h("div", { class: "padded" }, children);
}

/** A state, as an icon with a word. @param {Tone} tone @param {Child} text */
export function badge(tone, text, iconName = /** @type {string} */ (tone)) {
  return h("span", { class: `badge ${tone}` }, icon(iconName), text);
}

/** @param {Tone} tone @param {string} title @param {Child[]} body */
export function notice(tone, title, ...body) {
  return h("div", { class: `notice ${tone}`, "data-key": title }, icon(tone), h("div", {}, h("strong", {}, title), " ", body));
}

/** @param {string} iconName @param {string} title @param {Child} text @param {Child[]} more */
export function empty(iconName, title, text, ...more) {
  return h("div", { class: "empty" }, icon(iconName), h("p", { class: "empty-title" }, title), h("p", { class: "muted" }, text), more);
}

/** Only the text, if the caller cannot use that view. @param {string} href @param {Child[]} text */
export function link(href, ...text) {
  return mayOpen(href) ? h("a", { href }, text) : h("span", {}, text);
}

/** Nothing, if the caller cannot use that view. @param {string} href @param {Child} text */
export function linkButton(href, text, kind = "") {
  return mayOpen(href) && h("a", { href, class: `button ${kind}` }, text);
}

/** @param {Child} text @param {() => void} onclick */
export function button(text, onclick, kind = "") {
  return h("button", { type: "button", class: `button ${kind}`, onclick }, text);
}

/** A command that does the same, with a button that copies it. @param {string} line */
export function command(line) {
  /** @param {{currentTarget: HTMLElement}} event */
  const copy = async ({ currentTarget }) => {
    getSelection()?.selectAllChildren(/** @type {Node} */ (currentTarget.previousSibling));
    await navigator.clipboard.writeText(line).catch(() => {}); // the text is selected all the same
  };
  return h("div", { class: "command" },
    h("code", { class: "command-line" }, line),
    h("button", { type: "button", class: "icon-button", "aria-label": "Copy the command", title: "Copy", onclick: copy }, icon("copy")));
}

/** @param {string | undefined} at */
export function time(at) {
  return at ? h("time", { datetime: at, title: new Date(at).toUTCString() }, relative(at)) : "–";
}

/** Names and values; a row without a value is left out. @param {[string, Child][]} rows */
export function facts(rows) {
  return h("dl", { class: "facts" }, rows.map(([name, value]) => Boolean(value) && [h("dt", {}, name), h("dd", {}, value)]));
}

/** @param {string} name @param {Child} value @param {Child} [below] */
export function figure(name, value, below) {
  return h("div", { class: "figure" }, h("div", { class: "muted" }, name), h("div", { class: "figure-value" }, value), below);
}

/** @param {string} label @param {string} name @param {() => void} onclick */
export function iconButton(label, name, onclick) {
  return h("button", { type: "button", class: "icon-button", "aria-label": label, title: label, onclick }, icon(name));
}

/** One of a few choices, each a value with its text. @param {string} label @param {[string, string][]} choices @param {string | undefined} chosen @param {(value: string) => void} choose */
export function tabs(label, choices, chosen, choose) {
  return h("div", { class: "tabs", role: "group", "aria-label": label },
    choices.map(([value, text]) => h("button", { type: "button", "aria-pressed": String(value === chosen), onclick: () => choose(value) }, text)));
}

/** @template Row @param {Row[]} rows @param {Column<Row> | undefined} column @param {boolean} isReversed numbers begin with the greatest */
function sorted(rows, column, isReversed) {
  const order = column?.order;
  if (!order) return rows;
  const compare = (/** @type {number | string} */ a, /** @type {number | string} */ b) => (typeof a === "number" ? Number(b) - a : a.localeCompare(String(b), "en", { numeric: true }));
  return rows.toSorted((a, b) => (isReversed ? -1 : 1) * compare(order(a), order(b)));
}

/**
 * The order that the user has chosen, and the number of rows shown, are parameters of the address.
 * @template Row @param {string} label @param {Column<Row>[]} columns @param {Row[]} rows @param {(row: Row) => string} [keyOf]
 */
export function table(label, columns, rows, keyOf, first = TABLE_ROWS) {
  const name = label.toLowerCase().replaceAll(" ", "-");
  const { [`${name}.sort`]: sort = "", [`${name}.rows`]: wanted } = parameters();
  const shown = Math.max(first, Number(wanted) || 0);
  const chosen = columns.find((column) => column.order && column.title === sort.replace(/^-/, ""));
  const heading = (/** @type {Column<Row>} */ column) => {
    const isDescending = rows.length > 0 && (typeof column.order?.(rows[0]) === "number") !== sort.startsWith("-");
    const onclick = () => setParameters({ [`${name}.sort`]: sort === column.title ? `-${column.title}` : column.title });
    return h("th", { scope: "col", class: column.class, "aria-sort": column === chosen && (isDescending ? "descending" : "ascending") },
      column.order && rows.length > 1 ? h("button", { type: "button", onclick }, column.title) : column.title);
  };
  const line = (/** @type {Row} */ row) =>
    h("tr", { "data-key": keyOf?.(row) }, columns.map((column) => h("td", { class: column.class, "data-title": column.title }, column.cell(row))));
  return [
    h("div", { class: "scrolls", tabindex: 0, role: "group", "aria-label": label },
      h("table", {},
        h("thead", {}, h("tr", {}, columns.map(heading))),
        h("tbody", {}, sorted(rows, chosen, sort.startsWith("-")).slice(0, shown).map(line)))),
    rows.length > shown && h("div", { class: "more muted" }, `${count(shown)} of ${count(rows.length)}`,
      button("Show more", () => setParameters({ [`${name}.rows`]: shown + TABLE_ROWS }), "quiet")),
  ];
}

/** @param {string} label @param {string} name @param {import("../lib/dom.js").Attributes} [attributes] */
export function field(label, name, attributes = {}) {
  const input = h("input", { name, autocomplete: "off", spellcheck: "false", ...attributes });
  return attributes.type === "checkbox"
    ? h("label", { class: "choice", "data-key": name }, input, label)
    : h("label", { class: "field", "data-key": name }, h("span", {}, label), input);
}

/** @param {HTMLFormElement} form @returns {Record<string, string>} */
export function valuesOf(form) {
  return Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()]));
}

/** A box whose text is the parameter `q` of the address. The key "/" goes there. @param {string} label */
export function search(label) {
  const oninput = (/** @type {{target: HTMLInputElement}} */ event) => setParameters({ q: event.target.value });
  return h("input", { type: "search", "data-key": "search", "aria-label": label, placeholder: label, value: parameters().q, oninput });
}

/** The rows that the search box selects. @template Row @param {Row[]} rows @param {(row: Row) => string} textOf */
export function searched(rows, textOf) {
  const wanted = (parameters().q ?? "").trim().toLowerCase();
  return wanted ? rows.filter((row) => textOf(row).toLowerCase().includes(wanted)) : rows;
}

export function nothingFound() {
  return empty("unknown", "Nothing matches the search", "Try a part of the name.");
}
