/** Positions the attack map's nodes, edges and hosts. */
import { type EdgeLabel, Graph, layout, type NodeLabel } from "@dagrejs/dagre";
import type { MapGraph, MapNode } from "./map-graph";

/** Sizes in pixels. The character widths are those of the fonts in `map.css`. */
const NODE_HEIGHT = 40;
export const PADDING = 10;
export const LABEL_CHARACTER_WIDTH = 7.2;
export const NOTE_CHARACTER_WIDTH = 5.8;
const TEXT_WIDTH_MAX = 216;
/** The layout library leaves no room for a name above a place's first node. */
const PLACE_NAME_HEIGHT = 13;

export interface Box {
  x: number;
  y: number;
  width: number;
  height: number;
}

export interface Drawing {
  width: number;
  height: number;
  places: { name: string; box: Box }[];
  nodes: { node: MapNode; box: Box }[];
  edges: { to: string; path: string }[];
}

function placeName({ hostname, container }: NonNullable<MapNode["place"]>): string {
  if (!container) return hostname;
  return `${container.pod ? `pod ${container.pod}` : container.name} on ${hostname}`;
}

export function arrange({ nodes, edges }: MapGraph): Drawing {
  // The layout library uses IDs as object keys, so it never gets text that an attacker chose.
  const keys = new Map(nodes.map(({ id }, index) => [id, `node${index}`]));
  const key = (id: string) => keys.get(id) ?? "";
  const graph = new Graph({ compound: true });
  graph.setGraph({
    rankdir: "LR",
    nodesep: 8,
    edgesep: 4,
    ranksep: 32,
    marginx: 1,
    marginy: PLACE_NAME_HEIGHT,
  });

  // The library fills each column from the bottom, so the most important nodes are added last.
  const places = [...new Set(nodes.flatMap(({ place }) => (place ? placeName(place) : [])))];
  for (const index of places.keys()) graph.setNode(`place${index}`, {});
  for (const { id, kind, label, note, place } of nodes.toReversed()) {
    const text = Math.max(label.length * LABEL_CHARACTER_WIDTH, note.length * NOTE_CHARACTER_WIDTH);
    // Nodes that share a column are easier to read if they have the same width.
    const isInColumn = place && kind !== "entry";
    const width = (isInColumn ? TEXT_WIDTH_MAX : Math.min(text, TEXT_WIDTH_MAX)) + 2 * PADDING;
    graph.setNode(key(id), { width, height: NODE_HEIGHT });
    if (place) graph.setParent(key(id), `place${places.indexOf(placeName(place))}`);
  }
  for (const { from, to } of edges.toReversed()) graph.setEdge(key(from), key(to), {});

  // Invisible edges put the other hosts to the right of the first one instead of below it.
  const [first, ...others] = nodes.filter(({ kind }) => kind === "entry");
  for (const { id, place } of nodes) {
    if (place?.hostname !== first?.place?.hostname || graph.outEdges(key(id))?.length) continue;
    for (const entry of others) graph.setEdge(key(id), key(entry.id), { weight: 0.01 });
  }
  layout(graph);

  const box = (name: string): Box => {
    const { x = 0, y = 0, width, height }: NodeLabel = graph.node(name);
    return { x: x - width / 2, y: y - height / 2, width, height };
  };
  const boxes = nodes.map(({ id }) => box(key(id))).sort((a, b) => b.width - a.width);
  const { width, height } = graph.graph();
  return {
    width,
    height: height - PLACE_NAME_HEIGHT + 1,
    places: places.map((name, index) => {
      const { y, height, ...sides } = box(`place${index}`);
      return {
        name,
        box: { ...sides, y: y - PLACE_NAME_HEIGHT, height: height + PLACE_NAME_HEIGHT },
      };
    }),
    nodes: nodes.map((node) => ({ node, box: box(key(node.id)) })),
    edges: edges.map(({ from, to }) => ({
      to,
      path: curve(box(key(from)), graph.edge(key(from), key(to)), box(key(to)), boxes),
    })),
  };
}

/**
 * Returns a path from the right side of one box to the left of another. It crosses each column in a
 * straight line, at the height that the layout has kept free. `boxes` must be sorted widest first.
 */
function curve(from: Box, { points = [] }: EdgeLabel, to: Box, boxes: Box[]): string {
  const crossings = points.slice(1, -1).flatMap(({ x, y }) => {
    const column = boxes.find((box) => box.x < x && x < box.x + box.width);
    return column
      ? [
          { x: column.x, y },
          { x: column.x + column.width, y },
        ]
      : [];
  });

  let last = { x: from.x + from.width, y: from.y + from.height / 2 };
  let path = `M${last.x} ${last.y}`;
  for (const next of [...crossings, { x: to.x, y: to.y + to.height / 2 }]) {
    const middle = (last.x + next.x) / 2;
    path += `C${middle} ${last.y} ${middle} ${next.y} ${next.x} ${next.y}`;
    last = next;
  }
  return path;
}
