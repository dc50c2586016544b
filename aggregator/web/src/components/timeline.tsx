/**
 * A bar chart of alerts over time, stacked by priority. The highest priority is at the bottom,
 * where heights are easiest to compare.
 */
import { useEffect, useRef, useState } from "preact/hooks";
import { CRITICAL_PRIORITIES, priorityClass } from "../api/alerts";
import type { Histogram } from "../api/types";
import { clock, count, hourMinute, plural, weekdayTime } from "../format";
import "./timeline.css";

const LAYERS = [
  ["critical", CRITICAL_PRIORITIES],
  ["error", ["Error"]],
  ["warning", ["Warning"]],
  ["notice", ["Notice"]],
  ["informational", ["Informational", "Debug"]],
] as const;

interface Layer {
  name: string;
  priorities: readonly string[];
  values: number[];
  total: number;
}

/** Sums a histogram's counts into one series per chart color. */
export function toLayers(histogram: Histogram): Layer[] {
  return LAYERS.map(([name, priorities]) => {
    const series = Object.entries(histogram.alerts).filter(([priority]) =>
      priorities.some((other) => priorityClass(other) === priorityClass(priority)),
    );
    const length = Math.max(0, ...Object.values(histogram.alerts).map((values) => values.length));
    const values = Array.from({ length }, (_, step) =>
      series.reduce((sum, [, counts]) => sum + (counts[step] ?? 0), 0),
    );
    return { name, priorities, values, total: values.reduce((sum, value) => sum + value, 0) };
  });
}

/** Returns the alert count for each step, summed across priorities. */
export function stepTotals(histogram: Histogram): number[] {
  const series = Object.values(histogram.alerts);
  return (
    series[0]?.map((_, step) => series.reduce((sum, counts) => sum + (counts[step] ?? 0), 0)) ?? []
  );
}

interface Props {
  histogram: Histogram;
  height: number;
  /** Called with the start and end of the selection as Unix timestamps in milliseconds. */
  onSelect?: (from: number, to: number) => void;
}

/**
 * Draws one bar per histogram step and lets the user select a time range. The optional baseline
 * shows the typical alert count for each step.
 */
export function Timeline({ histogram, height, onSelect }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const width = useWidth(box);
  // The bar indexes of the selection's anchor and its moving end.
  const [range, setRange] = useState<[number, number] | null>(null);
  const [hovered, setHovered] = useState<number | null>(null);

  const layers = toLayers(histogram);
  const barCount = layers[0]?.values.length ?? 0;
  const sums = Array.from({ length: barCount }, (_, step) =>
    layers.reduce((sum, layer) => sum + (layer.values[step] ?? 0), 0),
  );
  const max = Math.max(1, ...sums, ...(histogram.baseline ?? []));
  const scale = { x: width / Math.max(1, barCount), y: (height - 2) / max, height };
  const from = Date.parse(histogram.from);

  const barAt = (event: PointerEvent) => {
    const left = box.current?.getBoundingClientRect().left ?? 0;
    return Math.max(0, Math.min(barCount - 1, Math.floor((event.clientX - left) / scale.x)));
  };

  // Reports the selected bars as a time range. The user may have dragged in either direction.
  const apply = (selected: [number, number]) => {
    const [first, last] = selected[0] <= selected[1] ? selected : [selected[1], selected[0]];
    setRange(null);
    onSelect?.(from + first * histogram.step_ms, from + (last + 1) * histogram.step_ms);
  };

  const onKeyDown = (event: KeyboardEvent) => {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (direction) {
      const [start, end] = range ?? [barCount - 1, barCount - 1];
      const next = Math.max(0, Math.min(barCount - 1, end + direction));
      setRange([event.shiftKey ? start : next, next]);
      setHovered(next);
    } else if (event.key === "Enter" && range) {
      apply(range);
    } else if (event.key === "Escape" && range) {
      setRange(null);
    } else {
      return;
    }
    event.preventDefault();
    event.stopPropagation();
  };

  const total = sums.reduce((sum, value) => sum + value, 0);
  const label = `${plural(total, "alert")} since ${weekdayTime(from)}. Use the arrow keys to move, Shift to extend the selection, and Enter to apply.`;

  // Keep the tooltip from running off the right edge.
  const tooltipLeftMaxPercent = 82;

  return (
    <div class="timeline" ref={box}>
      <div
        role="slider"
        tabIndex={0}
        aria-label={label}
        aria-valuemin={0}
        aria-valuemax={Math.max(0, barCount - 1)}
        aria-valuenow={range?.[1] ?? Math.max(0, barCount - 1)}
        aria-valuetext={describeBar(histogram, sums, range?.[1] ?? barCount - 1)}
        onKeyDown={onKeyDown}
        onPointerDown={(event) => {
          if (!onSelect || event.button !== 0) return;
          event.currentTarget.setPointerCapture(event.pointerId);
          setRange([barAt(event), barAt(event)]);
        }}
        onPointerMove={(event) => {
          setHovered(barAt(event));
          if (range && event.buttons) setRange([range[0], barAt(event)]);
        }}
        onPointerLeave={() => setHovered(null)}
        // A click without a drag selects nothing.
        onPointerUp={() => (range && range[0] !== range[1] ? apply(range) : setRange(null))}
      >
        <svg width={width} height={height} aria-hidden="true">
          {layerPaths(layers, scale).map((shape, index) => (
            <path key={layers[index]?.name} class={layers[index]?.name} d={shape} />
          ))}
          <path class="outline" d={outline(sums, scale)} />
          {histogram.baseline && <path class="baseline" d={outline(histogram.baseline, scale)} />}
          {range && (
            <rect
              class="range"
              x={Math.min(...range) * scale.x}
              width={(Math.abs(range[1] - range[0]) + 1) * scale.x}
              height={height}
            />
          )}
        </svg>
      </div>
      <div class="ticks" aria-hidden="true">
        {(barCount ? ticks(from, histogram.step_ms * barCount) : []).map(({ at, text }) => (
          <span key={at} style={{ left: `${at * 100}%` }}>
            {text}
          </span>
        ))}
      </div>
      {hovered !== null && hovered < barCount && (
        <output
          class="bar-details"
          style={{ left: `${Math.min(tooltipLeftMaxPercent, (hovered / barCount) * 100)}%` }}
        >
          {describeBar(histogram, sums, hovered)}
        </output>
      )}
    </div>
  );
}

/** Describes one bar: its time range, its total, and its alerts by priority. */
function describeBar(histogram: Histogram, sums: number[], step: number): string {
  const start = Date.parse(histogram.from) + step * histogram.step_ms;
  const counts = toLayers(histogram).filter((layer) => layer.values[step]);
  const text = counts.map((layer) => `${layer.name} ${count(layer.values[step] ?? 0)}`).join(", ");
  return `${clock(start)} – ${clock(start + histogram.step_ms)}: ${count(sums[step] ?? 0)}${text && ` (${text})`}`;
}

interface Scale {
  /** Pixels per bar. */
  x: number;
  /** Pixels per alert. */
  y: number;
  height: number;
}

/** Returns an SVG path for each layer, stacked on top of the previous layers. */
function layerPaths(layers: Layer[], { x, y, height }: Scale): string[] {
  const tops = layers[0]?.values.map(() => height) ?? [];
  const bar = Math.max(1, x - 1).toFixed(1);
  return layers.map(({ values }) =>
    values
      .map((value, step) => {
        if (!value) return "";
        tops[step] = (tops[step] ?? height) - value * y;
        return `M${(step * x).toFixed(1)} ${tops[step]?.toFixed(1)}h${bar}v${(value * y).toFixed(1)}h-${bar}z`;
      })
      .join(""),
  );
}

/** Returns an SVG path that traces the tops of the bars. */
function outline(values: number[], { x, y, height }: Scale): string {
  const points = values.map(
    (value, step) => `V${(height - value * y).toFixed(1)}H${((step + 1) * x).toFixed(1)}`,
  );
  return `M0 ${height}${points.join("")}`;
}

const HOUR = 3_600_000;
const TICK_STEPS = [1 / 12, 1 / 4, 1 / 2, 1, 3, 6, 12, 24, 72, 168].map((hours) => hours * HOUR);

/**
 * Returns the time axis labels: the start, the end, and round times that aren't too close to
 * either. `at` is the position, from 0 to 1.
 */
export function ticks(from: number, length: number): { at: number; text: string }[] {
  const step = TICK_STEPS.find((size) => length / size <= 8) ?? length;
  // Align ticks to the local time zone.
  const offset = new Date(from).getTimezoneOffset() * 60_000;
  const first = Math.ceil((from - offset) / step) * step + offset;

  const labels = [{ at: 0, text: weekdayTime(from) }];
  for (let time = first; time < from + length; time += step) {
    const at = (time - from) / length;
    if (at > 0.07 && at < 0.95)
      labels.push({ at, text: step < 24 * HOUR ? hourMinute(time) : weekdayTime(time) });
  }

  const end = from + length;
  return [
    ...labels,
    { at: 1, text: Math.abs(end - Date.now()) < length / 20 ? "now" : weekdayTime(end) },
  ];
}

function useWidth(element: { current: HTMLElement | null }): number {
  const [width, setWidth] = useState(0);
  useEffect(() => {
    if (!element.current) return;
    const observer = new ResizeObserver(([entry]) => entry && setWidth(entry.contentRect.width));
    observer.observe(element.current);
    return () => observer.disconnect();
  }, [element]);
  return width;
}
