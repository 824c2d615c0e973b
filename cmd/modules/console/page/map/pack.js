// Lays out each connected part of a graph by itself, and puts the parts side by side in columns, so
// that many separate edges fill the window.
import { groupBy } from "../lib/flow.js";
import { layOut, STYLES } from "./layout.js";

/** So few edges always have labels, and more than the second number never. */
const [FEW_LABELS, MOST_LABELS] = [20, 60];
/** A larger map shrinks so much that its labels cannot be read. */
const MOST_SIZE = { width: 2100, height: 1200 };
/** With more nodes than this, those of a dense graph have only their names. */
const MOST_CAPTIONS = 30;

/** @param {Graph} graph @returns {Graph[]} */
function connectedParts({ nodes, edges }) {
  const parents = new Map(nodes.map((node) => [node, node]));
  const rootOf = (/** @type {GraphNode} */ node) => {
    for (let parent; (parent = parents.get(node) ?? node) !== node; ) node = parent;
    return node;
  };
  for (const edge of edges) parents.set(rootOf(edge.to), rootOf(edge.from));
  const edgesByRoot = groupBy(edges, (edge) => rootOf(edge.from).id);
  return [...groupBy(nodes, (node) => rootOf(node).id)].map(([root, own]) => ({ nodes: own, edges: edgesByRoot.get(root) ?? [] }));
}

/** @param {Layout[]} parts @param {number} mostHeight */
function inColumns(parts, mostHeight) {
  let [x, y, width, height] = [0, 0, 0, 0];
  const corners = parts.map((part) => {
    if (y > 0 && y + part.height > mostHeight) [x, y] = [width, 0];
    const corner = { x, y };
    y += part.height;
    [width, height] = [Math.max(width, x + part.width), Math.max(height, y)];
    return corner;
  });
  return { corners, width, height };
}

/** @param {Graph} graph @param {MapStyle} style @param {number} aspect the width of the room by its height @returns {Layout} */
function packIn(graph, style, aspect) {
  const parts = connectedParts(graph).map((part) => layOut(part, style, aspect)).sort((a, b) => b.width - a.width || b.height - a.height);
  const stacked = parts.reduce((sum, part) => sum + part.height, 0);
  const size = (/** @type {{width: number, height: number}} */ box) => Math.max(box.width, box.height * aspect);
  const [{ corners, width, height }] = [1, 1.4, 1.8, 2.2, 2.6, 3, 4, 5, 7].map((columns) => inColumns(parts, stacked / columns)).sort((a, b) => size(a) - size(b));
  const moved = (/** @type {Point} */ point, /** @type {number} */ i) => ({ x: point.x + corners[i].x, y: point.y + corners[i].y });
  return {
    width,
    height,
    style,
    nodes: new Map(parts.flatMap((part, i) => [...part.nodes].map(([id, center]) => [id, moved(center, i)]))),
    edges: new Map(parts.flatMap((part, i) => [...part.edges].map(([id, edge]) => [id, { path: edge.path, label: edge.label && moved(edge.label, i), offset: corners[i] }]))),
  };
}

/** The most detailed layout that can be read as a whole. @param {Graph} graph @param {boolean} isWide the window is wider than high */
export function pack(graph, isWide) {
  const count = graph.edges.length;
  if (count <= Math.max(FEW_LABELS, Math.min(MOST_LABELS, 2 * graph.nodes.length))) {
    const labelled = packIn(graph, STYLES.labelled, isWide ? 3 : 0.8); // it shares the screen with the findings
    if (count <= FEW_LABELS || (labelled.width <= MOST_SIZE.width && labelled.height <= MOST_SIZE.height)) return labelled;
  }
  return packIn(graph, graph.nodes.length > MOST_CAPTIONS ? STYLES.compact : STYLES.dense, isWide ? 2 : 0.8);
}
