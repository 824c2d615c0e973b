// What surrounds each view: the navigation, and the account.
import { showEntry, signOut } from "../entry/start.js";
import { ended } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { dropAllDrafts } from "../lib/drafts.js";
import { person } from "../lib/format.js";
import { to } from "../lib/route.js";
import { caller, mayEdit, mayOpen } from "../lib/session.js";
import { iconButton } from "./blocks.js";
import { confirm } from "./dialog.js";
import { icon } from "./icons.js";

/** Groups of [section, label, icon]. @type {Record<string, [string, string, string][]>} */
const SECTIONS = {
  Traffic: [["map", "Map", "map"], ["services", "Services", "service"], ["sites", "Sites", "gateway"], ["requests", "Requests", "requests"], ["check", "Check a call", "check"]],
  Mesh: [["hosts", "Hosts", "host"], ["servers", "Servers", "server"], ["certificates", "Certificates", "lock"], ["problems", "Problems", "warn"]],
  Changes: [["history", "History", "history"], ["documents", "Documents", "document"], ["editor", "Editor", "edit"]],
};

/** @param {[string, string, string]} item */
function isOffered([section]) {
  return section === "editor" ? mayEdit() : mayOpen(`#/${section}`);
}

function switchTheme() {
  const root = document.documentElement;
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("weft-console-theme", root.dataset.theme);
}

function leave() {
  confirm({
    title: "Sign out?",
    verb: "Sign out",
    body: () => h("p", {}, "The session of this browser ends, and the drafts of the editor are deleted. To come back, you need a new link from this command."),
    command: () => "weft console",
    async run() {
      await signOut();
      dropAllDrafts();
      ended.abort();
      showEntry("Signed out", "");
    },
  });
}

/** @param {string} current section @param {number} problems @param {string} mesh its name */
export function sidebar(current, problems, mesh) {
  const item = (/** @type {[string, string, string]} */ [section, label, name]) =>
    h("a", { href: section === "map" || section === "services" ? to[section]() : `#/${section}`, "aria-current": section === current && "page" },
      icon(name), label, section === "problems" && problems > 0 && h("span", { class: "count" }, problems));
  return [
    h("div", { class: "brand" },
      h("img", { src: "entry/icon.svg", width: 28, height: 28, alt: "" }),
      h("div", {}, h("strong", {}, "weft"), h("div", { class: "muted" }, mesh))),
    h("nav", { "aria-label": "Views" },
      Object.entries(SECTIONS).map(([group, items]) => [h("div", { class: "nav-group" }, group), items.filter(isOffered).map(item)])),
    h("div", { class: "account" },
      h("div", {}, h("strong", {}, person(caller.name)),
        h("div", { class: "muted" }, caller.name && caller.role, caller.namespaces?.length ? ` in ${caller.namespaces.join(", ")}` : "")),
      iconButton("Switch between light and dark", "theme", switchTheme),
      iconButton("Sign out", "leave", leave)),
  ];
}
