// Builds elements, and updates the page in place. Strings only ever become text nodes and values of
// attributes, so that nothing a user has written can become markup.

/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => void)>} Attributes */

/** The names of each element's event handlers, such as "onclick". @type {WeakMap<Node, string[]>} */
const handlers = new WeakMap();

/** @param {Child} child @returns {(Node | string)[]} */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  if (child === false || child === null || child === undefined || child === "") return [];
  return [typeof child === "number" ? String(child) : child];
}

/** @template {Element} E @param {E} element @param {Attributes} attributes @param {Child} children */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") {
      // A handler that returned false would cancel the event.
      Reflect.set(element, name, (/** @type {Event} */ event) => void value(event));
      handlers.set(element, [...(handlers.get(element) ?? []), name]);
    } else if (value !== false && value !== null && value !== undefined) {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
  for (const child of flatten(children)) element.append(child);
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag @param {Attributes} [attributes] @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** @param {string} tag @param {Attributes} [attributes] @param {Child[]} children */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** @param {Node} node */
function keyOf(node) {
  return node instanceof Element ? node.getAttribute("data-key") : null;
}

/** What the user has typed or opened stays. @param {Node} old @param {Node} fresh */
function update(old, fresh) {
  if (!(old instanceof Element && fresh instanceof Element)) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (name !== "open" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of handlers.get(old) ?? []) Reflect.set(old, name, null);
  for (const name of handlers.get(fresh) ?? []) Reflect.set(old, name, Reflect.get(fresh, name));
  handlers.set(old, handlers.get(fresh) ?? []);
  patch(old, [...fresh.childNodes]);
}

/**
 * Give `parent` these children. Elements that are there already are kept, with their focus and
 * scroll position: one with a `data-key` wherever it is, and the others in their order.
 * @param {Element} parent @param {Child} children
 */
export function patch(parent, children) {
  const old = [...parent.childNodes];
  const keyed = new Map(old.filter(keyOf).map((node) => [keyOf(node), node]));
  const others = old.filter((node) => !keyOf(node));
  let next = 0;
  const wanted = flatten(children).map((child) => {
    const fresh = typeof child === "string" ? document.createTextNode(child) : child;
    const key = keyOf(fresh);
    const match = key ? keyed.get(key) : others[next++];
    keyed.delete(key);
    if (match?.nodeName !== fresh.nodeName) return fresh;
    update(match, fresh);
    return match;
  });
  const kept = new Set(wanted);
  for (const node of old) if (!kept.has(node)) node.remove();
  let at = parent.firstChild;
  for (const node of wanted) {
    if (node === at) at = at.nextSibling;
    else parent.insertBefore(node, at);
  }
}
