interface Props {
  values: number[];
  width?: number;
  height?: number;
  /** The value of a full-height bar. */
  max?: number;
}

/** A small bar chart. Screen readers skip it, so callers should also provide the data as text. */
export function Sparkline({
  values,
  width = 72,
  height = 16,
  max = Math.max(1, ...values),
}: Props) {
  // Pixels per value, including a 0.6px gap between bars.
  const step = width / Math.max(1, values.length);
  const bars = values.map((value, index) => {
    // Make nonzero bars at least 1.5px tall so that they're visible.
    const size = value > 0 ? Math.max(1.5, (value / max) * (height - 1)) : 0;
    if (!size) return "";

    const left = (index * step).toFixed(1);
    const barWidth = Math.max(1, step - 0.6).toFixed(1);
    const barHeight = size.toFixed(1);
    return `M${left} ${height}v-${barHeight}h${barWidth}v${barHeight}z`;
  });

  return (
    <svg
      class="sparkline"
      width={width}
      height={height}
      viewBox={`0 0 ${width} ${height}`}
      aria-hidden="true"
    >
      <path class="base" d={`M0 ${height - 0.5}H${width}`} />
      <path d={bars.join("")} />
    </svg>
  );
}
