interface Props {
  values: number[];
  width?: number;
  height?: number;
  /** Value of a bar with the full height. */
  highest?: number;
}

/** A small bar chart in a table row. Its numbers stand beside it as text. */
export function Strip({
  values,
  width = 72,
  height = 16,
  highest = Math.max(1, ...values),
}: Props) {
  const step = width / Math.max(1, values.length);
  const bars = values.map((value, index) => {
    const size = value > 0 ? Math.max(1.5, (value / highest) * (height - 1)) : 0;
    return size
      ? `M${(index * step).toFixed(1)} ${height}v-${size.toFixed(1)}h${Math.max(1, step - 0.6).toFixed(1)}v${size.toFixed(1)}z`
      : "";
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
