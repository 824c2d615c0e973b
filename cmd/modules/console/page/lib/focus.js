// Keeps the keyboard's place while the page changes under it.

const CONTROLS = "a[href], button, input, select, textarea, summary, [tabindex]";

/** What tells a control from its neighbours. @param {Element} control */
function signatureOf(control) {
  const name = ["data-key", "href", "name", "aria-label"].map((attribute) => control.getAttribute(attribute)).find(Boolean);
  return `${control.nodeName} ${name ?? control.textContent}`;
}

/** @param {Element} element */
function isUsable(element) {
  return element.isConnected && element.matches(CONTROLS) && !element.matches(":disabled");
}

/**
 * Returns a function that gives the focus back, unless the user has moved it: to the same control,
 * to the nearest one like it, or else to the nearest part of the page that can have it.
 */
export function rememberFocus() {
  const control = document.activeElement;
  if (!control || control === document.body) return () => {};
  const signature = signatureOf(control);
  /** @type {Element[]} */
  const around = [];
  for (let parent = control.parentElement; parent; parent = parent.parentElement) around.push(parent);

  const isSame = (/** @type {Element} */ other) => isUsable(other) && signatureOf(other) === signature;
  function find() {
    if (control && isSame(control)) return control;
    for (const parent of around.filter((element) => element.isConnected)) {
      const like = [...parent.querySelectorAll(CONTROLS)].find(isSame);
      if (like) return like;
      if (parent.matches("main, dialog")) break;
    }
    return [control, ...around].find((element) => element && isUsable(element));
  }
  return () => {
    const active = document.activeElement;
    if (active && active !== control && !around.includes(active)) return;
    const target = find();
    if (target !== active && (target instanceof HTMLElement || target instanceof SVGElement)) target.focus({ preventScroll: true });
  };
}
