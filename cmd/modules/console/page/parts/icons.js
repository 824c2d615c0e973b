// Icons, as strokes on a grid of 16. They accompany a text, and are hidden from screen readers.
import { svg } from "../lib/dom.js";

const CIRCLE = "M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 0 0 0-12.5";

/** @type {Record<string, string>} */
const PATHS = {
  map: "M1.5 6.25h3.5v3.5H1.5zM11 2h3.5v3.5H11zM11 10.5h3.5V14H11zM5 8c3.5 0 2.5-4.25 6-4.25M5 8c3.5 0 2.5 4.25 6 4.25",
  service: "M8 1.75l5.5 3v6.5l-5.5 3-5.5-3v-6.5zM2.5 4.75L8 8l5.5-3.25M8 8v6.25",
  gateway: "M9 2.5h4.5v11H9M2 8h8M7.25 5.25L10 8l-2.75 2.75",
  external: `${CIRCLE}M1.75 8h12.5M8 1.75c-3.2 3.5-3.2 9 0 12.5c3.2-3.5 3.2-9 0-12.5`,
  host: "M2 3h12v8H2zM5.5 13.75h5M8 11v2.75",
  address: "M8 2.25a2.75 2.75 0 1 0 0 5.5a2.75 2.75 0 0 0 0-5.5M2.75 13.75c.5-5 10-5 10.5 0",
  unknown: `${CIRCLE}M6.25 6.5c0-2.3 3.5-2.3 3.5-.1C9.75 7.75 8 7.75 8 9M8 11.2v.1`,
  namespace: "M1.75 3.5h4.5l1.5 1.75h6.5v7.5H1.75z",
  zone: "M8 14.25c-6.5-6-5-12.5 0-12.5s6.5 6.5 0 12.5M8 4.75a1.6 1.6 0 1 0 0 3.2a1.6 1.6 0 0 0 0-3.2",
  requests: "M1.5 8h2.75L6.25 3l3.5 10l2-5h2.75",
  check: "M8 1.75l5.25 2v4c0 3.25-2.25 5.5-5.25 6.5c-3-1-5.25-3.25-5.25-6.5v-4zM5.75 8l1.6 1.6L10.25 6.5",
  server: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1",
  lock: "M3.5 7.25h9v6.5h-9zM5.5 7.25V4.75c0-3.4 5-3.4 5 0v2.5",
  plaintext: "M2.5 7.25h9v6.5h-9zM9 7.25V4.75c0-3.4 5-3.4 5 0v.75",
  history: `${CIRCLE}M8 4.5V8l2.5 1.5`,
  document: "M3.5 1.75h6l3 3v9.5h-9zM6 8h4M6 10.75h4",
  edit: "M2.5 13.5l.75-3.25l7.75-7.75l2.5 2.5l-7.75 7.75zM9.5 4L12 6.5",
  good: `${CIRCLE}M5.25 8.25l1.9 1.9l3.6-4`,
  warn: "M8 2.25l6.25 11H1.75zM8 6.5v3M8 11.4v.1",
  bad: `${CIRCLE}M5.75 5.75l4.5 4.5M10.25 5.75l-4.5 4.5`,
  refused: `${CIRCLE}M3.6 3.6l8.8 8.8`,
  info: `${CIRCLE}M8 7.5v3.5M8 5v.1`,
  plain: `${CIRCLE}M5.5 8h5`,
  plus: "M3 8h10M8 3v10",
  minus: "M3 8h10",
  fit: "M2.5 6V2.5H6M10 2.5h3.5V6M13.5 10v3.5H10M6 13.5H2.5V10",
  close: "M4 4l8 8M12 4l-8 8",
  copy: "M5.5 5.5h8v8h-8zM10.5 3.5v-1h-8v8h1",
  theme: `${CIRCLE}M8 1.75v12.5M8 5l4.5-1.3M8 8.5l6-1.7M8 12l5.7-1.6`,
  leave: "M7 2.5H2.5v11H7M6 8h8M11.25 5.25L14 8l-2.75 2.75",
};

/** @param {string} name @param {Point} [at] within a drawing */
export function icon(name, at) {
  const attributes = { class: "icon", viewBox: "0 0 16 16", width: 16, height: 16, "aria-hidden": "true", ...at };
  return svg("svg", attributes, svg("path", { d: PATHS[name] ?? PATHS.unknown }));
}
