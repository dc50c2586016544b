interface Props {
  values: number[];
  width?: number;
  height?: number;
  /** Value of a bar with the full height. */
  highest?: number;
}

/** A small bar chart for a table row. Screen readers skip it, so show its numbers as text too. */
export function Strip({
  values,
  width = 72,
  height = 16,
  highest = Math.max(1, ...values),
}: Props) {
  // `step` is the width per value in pixels, of which 0.6 are the gap between two bars.
  const step = width / Math.max(1, values.length);
  const bars = values.map((value, index) => {
    // The bar of a small value is at least 1.5 pixels high, so that it can be seen.
    const size = value > 0 ? Math.max(1.5, (value / highest) * (height - 1)) : 0;
    if (!size) return "";

    // The SVG path of a rectangle that stands on the base line.
    const left = (index * step).toFixed(1);
    const barWidth = Math.max(1, step - 0.6).toFixed(1);
    const barHeight = size.toFixed(1);
    return `M${left} ${height}v-${barHeight}h${barWidth}v${barHeight}z`;
  });

  return (
    <svg
      class="strip"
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
