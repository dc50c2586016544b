/** The attack map: a left-to-right graph from the client to what the attack touched. */
import { useEffect, useErrorBoundary, useMemo, useRef, useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import type { Data } from "../../api/data";
import type { Assessment, IncidentDetails } from "../../api/types";
import { count, sanitize } from "../../format";
import { buildGraph, type MapNode } from "./map-graph";
import {
  arrange,
  type Box,
  type Drawing,
  LABEL_CHARACTER_WIDTH,
  NOTE_CHARACTER_WIDTH,
  PADDING,
} from "./map-layout";
import { selectedRow } from "./selection";
import "./map.css";

const OMITTED_HOSTS_MAX = 5;

interface Props {
  details: IncidentDetails;
  assessment: Data<Assessment>;
}

/** An attacker shapes the graph, so a layout error must not take the rest of the page with it. */
export function AttackMap(props: Props) {
  const [error] = useErrorBoundary((cause) => console.error(cause));
  return error ? <p class="dim">The attack map couldn't be drawn.</p> : <Figure {...props} />;
}

/**
 * The layout is computed once, when the first assessment arrives. Later data changes only the labels,
 * until the user asks for a new layout.
 */
function Figure({ details, assessment }: Props) {
  const graph = useMemo(() => buildGraph(details, assessment.value), [details, assessment.value]);
  const drawing = useRef<Drawing | null>(null);
  const [, rerender] = useState(0);

  useEffect(() => {
    document.querySelector(".incident .selected")?.scrollIntoView({ block: "nearest" });
  }, [selectedRow.value]);

  if (!drawing.current && !graph.isUseful) return null;
  if (!assessment.value && !assessment.error) return <div class="map-placeholder only-wide" />;
  drawing.current ??= arrange(graph);

  const { width, height, places, nodes, edges } = drawing.current;
  const added = graph.nodes.filter(({ id }) => nodes.every(({ node }) => node.id !== id));
  const { omittedHosts } = graph;
  const redraw = () => {
    drawing.current = null;
    rerender(Date.now());
  };

  return (
    <figure class="map only-wide">
      <svg
        viewBox={`0 0 ${width} ${height}`}
        width={width}
        role="img"
        aria-label="Attack map. The Session and What is left sections list everything in it."
      >
        <marker
          id="arrow"
          viewBox="0 0 8 8"
          refX="8"
          refY="4"
          markerWidth="7"
          markerHeight="7"
          orient="auto"
        >
          <path d="M0 0L8 4L0 8z" />
        </marker>
        {places.map(({ name, box }) => (
          <g key={name} class="place">
            <rect {...box} />
            <text x={box.x + PADDING} y={box.y + 15}>
              {shorten(name, box.width - 2 * PADDING, LABEL_CHARACTER_WIDTH)}
            </text>
          </g>
        ))}
        {edges.map(({ to, path }) => (
          <path
            key={path}
            class={graph.candidates.get(to)?.isInferred ? "edge dashed" : "edge"}
            d={path}
          />
        ))}
        {nodes.map(({ node, box }) => (
          <Node key={node.id} node={graph.candidates.get(node.id) ?? unlisted(node)} box={box} />
        ))}
      </svg>
      <figcaption class="dim">
        The most important steps. A colored bar marks an alert, and a dashed line is inferred. Click
        a box to find it below.{" "}
        {omittedHosts.length > 0 && (
          <b class="warn">
            Also affected: {sanitize(omittedHosts.slice(0, OMITTED_HOSTS_MAX).join(", "))}
            {omittedHosts.length > OMITTED_HOSTS_MAX &&
              ` and ${count(omittedHosts.length - OMITTED_HOSTS_MAX)} more`}
            .{" "}
          </b>
        )}
        {added.length > 0 && (
          <button type="button" class="link" onClick={redraw}>
            Redraw with {added.length} more
          </button>
        )}
      </figcaption>
    </figure>
  );
}

/** A process may have exited, or its host may have stopped answering. */
function unlisted(node: MapNode): MapNode {
  const kind = node.kind === "running" ? "command" : node.kind;
  return { ...node, kind, note: "no longer listed" };
}

function Node({ node, box }: { node: MapNode; box: Box }) {
  const { kind, label, note, priority, row } = node;
  const { x, y, width, height } = box;
  const textWidth = width - 2 * PADDING;
  const select = () => {
    selectedRow.value = row;
  };

  return (
    <g class={`node ${kind} ${priority ? priorityClass(priority) : ""}`} onClick={select}>
      <title>{`${sanitize(label)}\n${sanitize(note)}`}</title>
      <rect {...box} rx={node.place ? 2 : height / 2} />
      {priority && <rect class="bar" x={x} y={y} width="4" height={height} />}
      <text class="label" x={x + PADDING} y={y + 17}>
        {shorten(label, textWidth, LABEL_CHARACTER_WIDTH, kind === "file")}
      </text>
      <text class="note" x={x + PADDING} y={y + 32}>
        {shorten(note, textWidth, NOTE_CHARACTER_WIDTH)}
      </text>
    </g>
  );
}

/** Sanitizes text and truncates it to a width. The end of a path says more than its start. */
function shorten(text: string, width: number, characterWidth: number, keepsEnd = false): string {
  const safe = sanitize(text);
  const length = Math.round(width / characterWidth);
  if (safe.length <= length) return safe;
  return keepsEnd ? `…${safe.slice(1 - length)}` : `${safe.slice(0, length - 1)}…`;
}
