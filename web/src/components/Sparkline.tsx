import { MAX_SAMPLES } from '../state/metrics'

/** Render a sparkline of percentages, oldest first. The caller shows the latest value next to it. */
export function Sparkline({
  values,
  width = 48,
  height = 20,
  bars = false,
}: {
  values: readonly number[]
  width?: number
  height?: number
  /** Draws one bar for each value, from the right, instead of a line. */
  bars?: boolean
}) {
  if (bars) {
    const path = values.map((value, index) => `M${MAX_SAMPLES - values.length + index + 0.5} 100v${-value}`)
    return (
      <svg
        width={width}
        height={height}
        viewBox={`0 0 ${MAX_SAMPLES} 100`}
        preserveAspectRatio="none"
        aria-hidden="true"
      >
        <path d={path.join('')} stroke="var(--accent)" strokeWidth="0.7" />
      </svg>
    )
  }
  if (values.length < 2) return <svg width={width} height={height} aria-hidden="true" />
  const step = width / (values.length - 1)
  const y = (value: number) => height - 1 - (Math.min(100, Math.max(0, value)) / 100) * (height - 2)
  const points = values.map((value, index) => `${(index * step).toFixed(1)},${y(value).toFixed(1)}`).join(' ')
  return (
    <svg
      width={width}
      height={height}
      viewBox={`0 0 ${width} ${height}`}
      preserveAspectRatio="none"
      aria-hidden="true"
      style={{ flex: 'none' }}
    >
      <polygon points={`0,${height} ${points} ${width},${height}`} fill="var(--accent-soft)" />
      <polyline
        points={points}
        fill="none"
        stroke="var(--accent)"
        strokeWidth="1.25"
        strokeLinejoin="round"
        vectorEffect="non-scaling-stroke"
      />
    </svg>
  )
}
