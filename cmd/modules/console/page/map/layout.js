// Places a graph in columns from left to right, by the method of Sugiyama: cycles are broken, nodes
// get ranks, the order in each column follows the neighbours, and then each moves towards them. An
// edge has a place in every column that it crosses, and one for its label, so nothing overlaps.
// A dense graph has no labels, and the edges of one node share their places.
// The result depends only on which nodes and edges there are, so the map stays still.
import { groupBy } from "../lib/flow.js";

export const LABEL = { width: 116, height: 50 };
const MARGIN = 16;
/** So many columns fit into a window, however few nodes they have. */
const FEW_COLUMNS = 6;

/** @type {Record<"labelled" | "dense" | "compact", MapStyle>} */
export const STYLES = {
  labelled: { node: { width: 148, height: 60 }, pitch: 166, gap: 28, isDense: false },
  dense: { node: { width: 148, height: 60 }, pitch: 212, gap: 16, isDense: true },
  compact: { node: { width: 116, height: 22 }, pitch: 168, gap: 6, isDense: true },
};

/** @typedef {{height: number, column: number, y: number, before: Place[], after: Place[]}} Place */

/** Callers come before those that they call, as far as cycles allow. @param {Graph} graph @param {Map<GraphNode, GraphNode[]>} callees */
function sortByFlow(graph, callees) {
  const called = new Set(graph.edges.map((edge) => edge.to));
  const seen = new Set();
  /** @type {GraphNode[]} */
  const finished = [];
  for (const root of [...graph.nodes.filter((node) => !called.has(node)), ...graph.nodes]) {
    const stack = seen.has(root) ? [] : [{ node: root, next: 0 }];
    seen.add(root);
    for (let top; (top = stack.at(-1)); ) {
      const callee = callees.get(top.node)?.[top.next++];
      if (!callee) {
        finished.push(top.node);
        stack.pop();
      } else if (!seen.has(callee)) {
        seen.add(callee);
        stack.push({ node: callee, next: 0 });
      }
    }
  }
  return finished.reverse();
}

/** The longest path from a caller. @param {Graph} graph */
function rankNodes(graph) {
  const callees = new Map(graph.nodes.map((node) => [node, /** @type {GraphNode[]} */ ([])]));
  for (const edge of graph.edges) callees.get(edge.from)?.push(edge.to);
  const order = sortByFlow(graph, callees);
  /** @type {Map<GraphNode, number>} */
  const ranks = new Map();
  const done = new Set();
  for (const node of order) {
    const rank = ranks.get(node) ?? 0;
    ranks.set(node, rank);
    done.add(node);
    for (const callee of callees.get(node) ?? []) {
      if (!done.has(callee)) ranks.set(callee, Math.max(ranks.get(callee) ?? 0, rank + 1));
    }
  }
  // A caller that nobody calls moves up to its nearest callee. Gateways stay at the left.
  for (const [node, rank] of ranks) {
    const next = (callees.get(node) ?? []).map((callee) => ranks.get(callee) ?? 0);
    if (rank === 0 && node.kind !== "gateway" && next.length > 0) ranks.set(node, Math.max(0, Math.min(...next) - 1));
  }
  return ranks;
}

/**
 * The columns of a dense graph, about as many as fill the window. A full rank gets several, and if there are too many ranks, they share columns.
 * @param {Map<GraphNode, number>} ranks @param {MapStyle} style @param {number} aspect
 */
function fitRanks(ranks, { node, pitch, gap }, aspect) {
  const rows = Math.ceil(Math.sqrt((ranks.size * pitch) / (node.height + gap) / aspect));
  const ordered = [...ranks.keys()].sort((a, b) => (ranks.get(a) ?? 0) - (ranks.get(b) ?? 0));
  const split = (/** @type {GraphNode[]} */ nodes) => {
    const count = Math.ceil(nodes.length / rows);
    return [...groupBy([...nodes.entries()], ([i]) => String(Math.floor((i * count) / nodes.length))).values()].map((part) => part.map(([, one]) => one));
  };
  const byRank = [...groupBy(ordered, (one) => String(ranks.get(one))).values()].flatMap(split);
  const columns = byRank.length <= Math.max(FEW_COLUMNS, Math.ceil(ranks.size / rows) + 2) ? byRank : split(ordered);
  return new Map(columns.flatMap((nodes, column) => nodes.map((one) => /** @type {const} */ ([one, column]))));
}

/** @param {Place[]} places @param {number} otherwise */
function meanY(places, otherwise) {
  return places.length ? places.reduce((sum, place) => sum + place.y, 0) / places.length : otherwise;
}

/** The least distance of each place from the first. @param {Place[]} column @param {MapStyle} style */
function offsetsOf(column, { gap, isDense }) {
  const between = (/** @type {Place} */ a, /** @type {Place} */ b) => (a.height + b.height) / 2 + (isDense && a.height + b.height === 0 ? gap / 2 : gap);
  let offset = 0;
  return column.map((place, i) => (offset += i ? between(column[i - 1], place) : 0));
}

/**
 * Put each place as near to its wish as the order and the gaps allow: neighbours that would overlap
 * form a block, which lies at the mean of their wishes.
 * @param {Place[]} column @param {Map<Place, number>} wishes @param {MapStyle} style @param {number} most the height that a dense graph may take
 */
function settle(column, wishes, style, most) {
  /** @type {{sum: number, size: number}[]} */
  const blocks = [];
  const offsets = offsetsOf(column, style);
  const limit = (/** @type {number} */ base) => (style.isDense ? Math.max(-most / 2, Math.min(base, most / 2 - (offsets.at(-1) ?? 0))) : base);
  column.forEach((place, i) => {
    const block = { sum: (wishes.get(place) ?? 0) - offsets[i], size: 1 };
    for (let last; (last = blocks.at(-1)) && last.sum / last.size >= block.sum / block.size; blocks.pop()) {
      block.sum += last.sum;
      block.size += last.size;
    }
    blocks.push(block);
  });
  blocks.flatMap(({ sum, size }) => Array(size).fill(sum / size)).forEach((base, i) => (column[i].y = limit(base) + offsets[i]));
}

/** @param {Place[][]} columns @param {MapStyle} style */
function arrange(columns, style) {
  const tallest = () => Math.max(...columns.map((column) => offsetsOf(column, style).at(-1) ?? 0));
  for (const column of columns) settle(column, new Map(), style, tallest());
  for (let sweep = 0; sweep < 24; sweep++) {
    const isForward = sweep % 2 === 0;
    const isOrdering = sweep < 7;
    const most = tallest();
    for (const column of isForward ? columns : columns.toReversed()) {
      const neighbours = (/** @type {Place} */ p) => (!isOrdering ? [...p.before, ...p.after] : isForward ? p.before : p.after);
      const wishes = new Map(column.map((place) => [place, meanY(neighbours(place), place.y)]));
      if (isOrdering) column.sort((a, b) => (wishes.get(a) ?? 0) - (wishes.get(b) ?? 0));
      settle(column, wishes, style, most);
    }
  }
}

/** @param {number} column @param {MapStyle} style */
function centerOf(column, { node, pitch }) {
  return MARGIN + node.width / 2 + column * pitch;
}

/** A curve through the places, level within each. Unless the graph is dense, odd columns have the labels. @param {Place[]} places @param {MapStyle} style */
function pathThrough(places, style) {
  const [first, second] = places;
  if (first.column === second.column) {
    const [x, bend] = [centerOf(first.column, style) + style.node.width / 2, 0.7 * (style.pitch - style.node.width)];
    return `M${x},${first.y}C${x + bend},${first.y} ${x + bend},${second.y} ${x + 7},${second.y}`;
  }
  const direction = places[0].column <= places[places.length - 1].column ? 1 : -1;
  const side = (/** @type {Place} */ p, /** @type {number} */ sign) => centerOf(p.column, style) + (sign * direction * (style.isDense || p.column % 2 === 0 ? style.node : LABEL).width) / 2;
  let path = `M${side(places[0], 1)},${places[0].y}`;
  for (let i = 1; i < places.length; i++) {
    const [a, b] = [places[i - 1], places[i]];
    const isLast = i === places.length - 1;
    const [from, to] = [side(a, 1), side(b, -1) - (isLast ? 7 * direction : 0)];
    const pull = direction * Math.max(Math.abs(to - from) * 0.6, 14);
    path += `C${from + pull},${a.y} ${to - pull},${b.y} ${to},${b.y}${isLast ? "" : `H${side(b, 1)}`}`;
  }
  return path;
}

/** Returns a function that names the bundle of an edge, which is that of its busier end. @param {GraphEdge[]} edges */
function bundling(edges) {
  const [made, received] = [groupBy(edges, (edge) => edge.from.id), groupBy(edges, (edge) => edge.to.id)];
  return (/** @type {GraphEdge} */ { from, to }) => ((made.get(from.id)?.length ?? 0) > (received.get(to.id)?.length ?? 0) ? `from ${from.id}` : `to ${to.id}`);
}

/** @param {Graph} graph @param {MapStyle} style @param {number} aspect the width of the window by its height @returns {Layout} */
export function layOut(graph, style, aspect) {
  const { isDense, node: size } = style;
  const ranks = isDense ? fitRanks(rankNodes(graph), style, aspect) : rankNodes(graph);
  const stride = isDense ? 1 : 2;
  /** @type {Place[][]} */
  const columns = Array.from({ length: stride * Math.max(0, ...ranks.values()) + 1 }, () => []);
  /** @type {Map<string, Place>} */
  const places = new Map();
  const placeOf = (/** @type {string} */ key, /** @type {number} */ column, /** @type {number} */ height) => {
    const place = places.get(key) ?? { column, height, y: 0, before: [], after: [] };
    if (!places.has(key)) columns[column].push(place);
    places.set(key, place);
    return place;
  };
  const nodes = new Map(graph.nodes.map((node) => [node, placeOf(node.id, stride * (ranks.get(node) ?? 0), size.height)]));
  const bundleOf = isDense ? bundling(graph.edges) : (/** @type {GraphEdge} */ edge) => edge.id;
  const routes = graph.edges.map((edge) => {
    const [from, to] = /** @type {Place[]} */ ([nodes.get(edge.from), nodes.get(edge.to)]);
    const step = from.column < to.column ? 1 : -1;
    const route = [from];
    for (let column = from.column + step; (to.column - column) * step > 0; column += step) {
      route.push(placeOf(`${column} ${bundleOf(edge)}`, column, route.length === 1 && !isDense ? LABEL.height : 0));
    }
    route.push(to);
    (step > 0 ? route : route.toReversed()).reduce((left, right) => (left.after.push(right), right.before.push(left), right));
    return route;
  });
  arrange(columns, style);

  const all = columns.flat();
  const top = Math.min(...all.map((place) => place.y - place.height / 2));
  for (const place of all) place.y = Math.round(place.y - top + MARGIN);
  const labelOf = (/** @type {Place[]} */ [, next]) => (isDense ? undefined : { x: centerOf(next.column, style), y: next.y });
  return {
    style,
    width: centerOf(columns.length - 1, style) + size.width / 2 + MARGIN + (isDense ? MARGIN : 0),
    height: Math.max(...all.map((place) => place.y + place.height / 2)) + MARGIN,
    nodes: new Map([...nodes].map(([node, place]) => [node.id, { x: centerOf(place.column, style), y: place.y }])),
    edges: new Map(routes.map((route, i) => [graph.edges[i].id, { path: pathThrough(route, style), label: labelOf(route) }])),
  };
}
