// Zooms and pans the map by mouse, touch, keys and buttons. Until then, the whole map is in view.
import { page } from "../lib/route.js";

const STEP = 1.5;
const MOST_SCALE = 2;
/** Below this scale a node shows only its name, in larger letters. */
const FAR_SCALE = 0.55;
const DRAG_PIXELS = 5;
const KEY_PIXELS = 80;

/** @typedef {{x: number, y: number, scale: number, width: number, height: number}} Frame the top left corner in the map, and the size in pixels */

export class Camera {
  /** @type {Frame | undefined} */
  frame;
  #leastScale = 0;
  #hasDragged = false;
  /** @type {Map<number, Point>} */
  #pointers = new Map();

  /** The attributes of the drawing. @param {{width: number, height: number}} layout */
  attributes({ width, height }) {
    const f = this.frame;
    const scale = f?.scale ?? Math.min((document.querySelector("main")?.clientWidth ?? width) / width, (0.75 * innerHeight) / height);
    const detail = { "data-detail": scale < FAR_SCALE ? "far" : "near" };
    return f
      ? { ...detail, width: "100%", height: f.height, viewBox: `${f.x} ${f.y} ${f.width / f.scale} ${f.height / f.scale}`, "data-fit": "no" }
      : { ...detail, width, height, viewBox: `0 0 ${width} ${height}`, "data-fit": "yes" };
  }

  fit() {
    this.frame = undefined;
    page.redraw();
  }

  /** Move by `shift`, and scale around `center`; both are in pixels. @param {number} factor @param {Point} shift @param {Point} [center] */
  #move(factor, shift, center) {
    const drawing = /** @type {SVGSVGElement | null} */ (document.querySelector("svg.map"));
    const [box, matrix] = [drawing?.parentElement?.getBoundingClientRect(), drawing?.getScreenCTM()];
    if (!drawing || !box || !matrix) return;
    if (!this.frame) this.#leastScale = matrix.a / STEP;
    const at = center ?? { x: box.left + box.width / 2, y: box.top + box.height / 2 };
    const scale = Math.min(MOST_SCALE, Math.max(this.#leastScale, matrix.a * factor));
    this.frame = {
      x: (at.x - matrix.e) / matrix.a - (at.x + shift.x - box.left) / scale,
      y: (at.y - matrix.f) / matrix.d - (at.y + shift.y - box.top) / scale,
      scale,
      width: box.width,
      height: box.height,
    };
    // To render a large map again takes too long for a drag.
    for (const [name, value] of Object.entries(this.attributes(box))) drawing.setAttribute(name, String(value));
  }

  /** @param {1 | -1} direction */
  zoom(direction) {
    this.#move(STEP ** direction, { x: 0, y: 0 });
  }

  /** @param {PointerEvent} event */
  #onPointerMove(event) {
    const before = this.#pointers.get(event.pointerId);
    if (!before) return;
    if (event.buttons === 0) return void this.#pointers.delete(event.pointerId);
    const now = { x: event.clientX, y: event.clientY };
    const shift = { x: now.x - before.x, y: now.y - before.y };
    const other = [...this.#pointers].find(([id]) => id !== event.pointerId)?.[1];
    if (!this.#hasDragged && Math.hypot(shift.x, shift.y) < DRAG_PIXELS) return;
    if (!other && !this.frame && event.pointerType === "touch") return; // one finger scrolls the page
    this.#hasDragged = true;
    this.#pointers.set(event.pointerId, now);
    if (other) this.#move(Math.hypot(now.x - other.x, now.y - other.y) / (Math.hypot(before.x - other.x, before.y - other.y) || 1), { x: 0, y: 0 }, other);
    else this.#move(1, shift);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const pan = (/** @type {number} */ x, /** @type {number} */ y) => () => this.#move(1, { x: x * KEY_PIXELS, y: y * KEY_PIXELS });
    /** @type {Record<string, () => void>} */
    const keys = {
      "+": () => this.zoom(1), "=": () => this.zoom(1), "-": () => this.zoom(-1), 0: () => this.fit(),
      ArrowLeft: pan(1, 0), ArrowRight: pan(-1, 0), ArrowUp: pan(0, 1), ArrowDown: pan(0, -1),
    };
    if (!keys[event.key] || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    keys[event.key]();
  }

  /** The click that ends a drag selects nothing. */
  isDragging() {
    return this.#hasDragged;
  }

  /** For the element around the drawing. The wheel alone scrolls the page; a pinch on a touchpad comes with Ctrl. */
  handlers() {
    const release = (/** @type {PointerEvent} */ event) => {
      this.#pointers.delete(event.pointerId);
      setTimeout(() => (this.#hasDragged &&= this.#pointers.size > 0));
    };
    return {
      onpointerdown: (/** @type {PointerEvent} */ event) => this.#pointers.set(event.pointerId, { x: event.clientX, y: event.clientY }),
      onpointermove: (/** @type {PointerEvent} */ event) => this.#onPointerMove(event),
      onpointerup: release,
      onpointercancel: release,
      onpointerleave: release,
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.#onKey(event),
      onwheel: (/** @type {WheelEvent} */ event) => {
        if (!event.ctrlKey && !event.metaKey) return;
        event.preventDefault();
        this.#move(STEP ** Math.max(-1, Math.min(1, -event.deltaY / 60)), { x: 0, y: 0 }, { x: event.clientX, y: event.clientY });
      },
    };
  }
}
