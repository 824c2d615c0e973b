// Places a graph in columns from left to right, by the method of Sugiyama: cycles are broken, nodes
// get ranks, the order in each column follows the neighbours, and then each moves towards them. An
// edge has a place in every column that it crosses, and one for its label, so nothing overlaps.
// The result depends only on which nodes and edges there are, so the map stays still.

export const NODE = { width: 148, height: 60 };
export const LABEL = { width: 116, height: 50 };
const GAP = { x: 34, y: 28 };
const MARGIN = 16;
/** With more edges than this, they go straight and have no places of their own. */
const MOST_ROUTED = 60;
/** The same holds for half as many, if they would need more ranks than this. */
const MOST_RANKS = 8;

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

/** The longest path from a caller. A dense graph fills `denseRanks` columns in the order of its calls. @param {Graph} graph */
function rankNodes(graph, denseRanks = 0) {
  const callees = new Map(graph.nodes.map((node) => [node, /** @type {GraphNode[]} */ ([])]));
  for (const edge of graph.edges) callees.get(edge.from)?.push(edge.to);
  const order = sortByFlow(graph, callees);
  if (denseRanks) return new Map(order.map((node, i) => [node, Math.floor((i * denseRanks) / order.length)]));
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

/** @param {Place[]} places @param {number} otherwise */
function meanY(places, otherwise) {
  return places.length ? places.reduce((sum, place) => sum + place.y, 0) / places.length : otherwise;
}

/**
 * Put each place as near to its wish as the order and the gaps allow: neighbours that would overlap
 * form a block, which lies at the mean of their wishes.
 * @param {Place[]} column @param {Map<Place, number>} wishes
 */
function settle(column, wishes) {
  /** @type {{sum: number, size: number}[]} */
  const blocks = [];
  let offset = 0;
  const offsets = column.map((place, i) => (offset += i ? (column[i - 1].height + place.height) / 2 + GAP.y : 0));
  column.forEach((place, i) => {
    const block = { sum: (wishes.get(place) ?? 0) - offsets[i], size: 1 };
    for (let last; (last = blocks.at(-1)) && last.sum / last.size >= block.sum / block.size; blocks.pop()) {
      block.sum += last.sum;
      block.size += last.size;
    }
    blocks.push(block);
  });
  blocks.flatMap(({ sum, size }) => Array(size).fill(sum / size)).forEach((base, i) => (column[i].y = base + offsets[i]));
}

/** @param {Place[][]} columns */
function arrange(columns) {
  for (const column of columns) settle(column, new Map());
  for (let sweep = 0; sweep < 24; sweep++) {
    const isForward = sweep % 2 === 0;
    const isOrdering = sweep < 7;
    for (const column of isForward ? columns : columns.toReversed()) {
      const neighbours = (/** @type {Place} */ p) => (!isOrdering ? [...p.before, ...p.after] : isForward ? p.before : p.after);
      const wishes = new Map(column.map((place) => [place, meanY(neighbours(place), place.y)]));
      if (isOrdering) column.sort((a, b) => (wishes.get(a) ?? 0) - (wishes.get(b) ?? 0));
      settle(column, wishes);
    }
  }
}

/** @param {number} column */
function centerOf(column) {
  return MARGIN + NODE.width / 2 + (column * (NODE.width + LABEL.width + 2 * GAP.x)) / 2;
}

/** A curve through the places, level within each. Between nodes, odd columns have the labels. @param {Place[]} places */
function pathThrough(places) {
  const [first, second] = places;
  if (first.column === second.column) {
    const x = centerOf(first.column) + NODE.width / 2;
    return `M${x},${first.y}C${x + 2 * GAP.x},${first.y} ${x + 2 * GAP.x},${second.y} ${x + 7},${second.y}`;
  }
  const direction = places[0].column <= places[places.length - 1].column ? 1 : -1;
  const side = (/** @type {Place} */ p, /** @type {number} */ sign) => centerOf(p.column) + (sign * direction * (p.height === NODE.height || p.column % 2 === 0 ? NODE.width : LABEL.width)) / 2;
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

/** @param {Graph} graph @param {number} aspect the width of the window by its height @returns {Layout} */
export function layOut(graph, aspect) {
  const isLong = Math.max(...rankNodes(graph).values()) >= MOST_RANKS;
  const isDense = graph.edges.length > (isLong ? MOST_ROUTED / 2 : MOST_ROUTED);
  const cellAspect = (centerOf(1) - centerOf(0)) / (NODE.height + GAP.y);
  const ranks = rankNodes(graph, isDense ? Math.max(2, Math.round(Math.sqrt((graph.nodes.length * aspect) / cellAspect))) : 0);
  const pitch = isDense ? 1 : 2; // a dense graph has no labels
  /** @type {Place[][]} */
  const columns = Array.from({ length: pitch * Math.max(0, ...ranks.values()) + 1 }, () => []);
  const add = (/** @type {number} */ column, /** @type {number} */ height) => {
    /** @type {Place} */
    const place = { column, height, y: 0, before: [], after: [] };
    columns[column].push(place);
    return place;
  };
  const places = new Map(graph.nodes.map((node) => [node, add(pitch * (ranks.get(node) ?? 0), NODE.height)]));
  const routes = graph.edges.map((edge) => {
    const [from, to] = /** @type {Place[]} */ ([places.get(edge.from), places.get(edge.to)]);
    const step = from.column < to.column ? 1 : -1;
    const route = [from];
    for (let column = from.column + step; !isDense && (to.column - column) * step > 0; column += step) {
      route.push(add(column, route.length === 1 ? LABEL.height : 0));
    }
    route.push(to);
    (step > 0 ? route : route.toReversed()).reduce((left, right) => (left.after.push(right), right.before.push(left), right));
    return route;
  });
  arrange(columns);
  if (isDense) columns.forEach((column) => settle(column, new Map())); // side by side, without gaps

  const all = columns.flat();
  const top = Math.min(...all.map((place) => place.y - place.height / 2));
  for (const place of all) place.y = Math.round(place.y - top + MARGIN);
  const labelOf = (/** @type {Place[]} */ [, next]) => (isDense ? undefined : { x: centerOf(next.column), y: next.y });
  return {
    isDense,
    width: centerOf(columns.length - 1) + NODE.width / 2 + MARGIN + (isDense ? GAP.x : 0),
    height: Math.max(...all.map((place) => place.y + place.height / 2)) + MARGIN,
    nodes: new Map([...places].map(([node, place]) => [node.id, { x: centerOf(place.column), y: place.y }])),
    edges: new Map(routes.map((route, i) => [graph.edges[i].id, { path: pathThrough(route), label: labelOf(route) }])),
  };
}
