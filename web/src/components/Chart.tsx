// A time series chart. All charts of a page share one cursor.
import 'uplot/dist/uPlot.min.css'
import { useComputedColorScheme } from '@mantine/core'
import { useEffect, useRef } from 'react'
import uPlot from 'uplot'
import { useI18n } from '../i18n/format'
import type { ChartMarker, Outage, TimeSpan } from '../state/annotations'
import classes from './Chart.module.css'

/**
 * The margin of the plot area, which holds the axis values. Elements that align with the chart use the same
 * margins.
 */
export const LEFT_MARGIN_PX = 62
export const RIGHT_MARGIN_PX = 8
/** The distance within which a click hits a marker. */
const HIT_RADIUS_PX = 7

const SERIES_COLORS = 6

/**
 * Return the CSS variable that holds the color of a node. The colors follow the palette of Okabe and Ito, which
 * stays distinct with color blindness.
 */
export const getSeriesColor = (index: number) => `--series-${index % SERIES_COLORS}`

export interface ChartSeries {
  label: string
  values: readonly (number | null)[]
  color: string
  dashed?: boolean
}

interface ChartProps {
  /** The accessible name of the chart. */
  label: string
  span: TimeSpan
  /** Seconds since the Unix epoch. Each series has one value for each time. */
  times: readonly number[]
  lines: ChartSeries[]
  markers: readonly ChartMarker[]
  outages: readonly Outage[]
  /** Called with the link of a clicked marker. */
  onNavigate: (href: string) => void
  /** The maximum of the y axis. If it is absent, the axis fits the values. */
  max?: number
  height?: number
  formatValue: (value: number) => string
  language: string
  timeZone?: string
}

export function Chart(props: ChartProps) {
  const { label, times, lines, max, height = 110, formatValue, language, timeZone } = props
  const { t } = useI18n()
  const container = useRef<HTMLDivElement>(null)
  const chart = useRef<uPlot>(undefined)
  const scheme = useComputedColorScheme('light')
  const latest = useRef(props)
  latest.current = props
  const seriesKey = lines.map((line) => `${line.label} ${line.color} ${line.dashed}`).join()
  const hours = (props.span.until - props.span.from) / 3_600_000

  // biome-ignore lint/correctness/useExhaustiveDependencies: new values do not need a new chart
  useEffect(() => {
    const element = container.current
    if (!element) return
    const getColor = (name: string) => getComputedStyle(element).getPropertyValue(name)
    const createDateFormat = (options: Intl.DateTimeFormatOptions) =>
      new Intl.DateTimeFormat(language, { hourCycle: 'h23', timeZone, ...options })
    const timeFormat = createDateFormat({ hour: '2-digit', minute: '2-digit' })
    const dayFormat = createDateFormat({
      month: 'numeric',
      day: 'numeric',
      hour: '2-digit',
      minute: '2-digit',
    })
    const fullFormat = createDateFormat({ dateStyle: 'medium', timeStyle: 'medium' })
    const axis = {
      stroke: getColor('--quiet'),
      grid: { stroke: getColor('--line'), width: 1 },
      ticks: { show: false },
    }
    const instance = new uPlot(
      {
        width: element.clientWidth,
        height,
        padding: [8, RIGHT_MARGIN_PX, 0, 0],
        cursor: { sync: { key: 'page' }, y: false, drag: { x: false, y: false } },
        legend: {
          live: true,
          markers: {
            dash: (_, line) => (lines[line - 1]?.dashed ? 'dashed' : 'solid'),
            fill: (_, line) => (lines[line - 1]?.dashed ? 'none' : `var(${lines[line - 1]?.color})`),
          },
        },
        scales: {
          x: { range: () => [latest.current.span.from / 1000, latest.current.span.until / 1000] },
          y: { range: (_, low, high) => [Math.min(0, low ?? 0), max ?? Math.max(1, (high ?? 0) * 1.1)] },
        },
        axes: [
          {
            ...axis,
            size: 26,
            space: hours > 24 ? 110 : 70,
            values: (_, ticks) =>
              ticks.map((tick) => (hours > 24 ? dayFormat : timeFormat).format(tick * 1000)),
          },
          { ...axis, size: LEFT_MARGIN_PX, space: 30, values: (_, ticks) => ticks.map(formatValue) },
        ],
        series: [
          { label: t('layout.time'), value: (_, time) => (time ? fullFormat.format(time * 1000) : '') },
          ...lines.map((line) => ({
            label: line.label,
            stroke: getColor(line.color),
            width: 2,
            dash: line.dashed ? [5, 4] : undefined,
            points: { show: false },
            value: (_: uPlot, value: number | null) => (value === null ? '' : formatValue(value)),
          })),
        ],
        hooks: { drawClear: [(plot) => drawAnnotations(plot, latest.current, getColor)] },
      },
      toPlotData(latest.current),
      element,
    )
    instance.over.addEventListener('click', () => {
      const marker = findNearestMarker(instance, latest.current.markers)
      if (marker) latest.current.onNavigate(marker.href)
    })
    instance.over.addEventListener('mousemove', () => {
      instance.over.style.cursor = findNearestMarker(instance, latest.current.markers) ? 'pointer' : ''
    })
    chart.current = instance
    const resizeObserver = new ResizeObserver(() => instance.setSize({ width: element.clientWidth, height }))
    resizeObserver.observe(element)
    return () => {
      resizeObserver.disconnect()
      instance.destroy()
    }
  }, [scheme, seriesKey, height, language, timeZone, hours])

  // biome-ignore lint/correctness/useExhaustiveDependencies: these dependencies signal new values
  useEffect(() => {
    chart.current?.setData(toPlotData(latest.current))
  }, [times, seriesKey])
  return <div ref={container} className={classes.chart} role="img" aria-label={label} />
}

const toPlotData = ({ times, lines }: ChartProps) =>
  [times, ...lines.map((line) => line.values)] as uPlot.AlignedData

function findNearestMarker(plot: uPlot, markers: readonly ChartMarker[]): ChartMarker | undefined {
  const getDistance = (marker: ChartMarker) =>
    Math.abs(plot.valToPos(marker.at / 1000, 'x') - (plot.cursor.left ?? -100))
  const nearest = markers.reduce<ChartMarker | undefined>(
    (best, marker) => (best && getDistance(best) <= getDistance(marker) ? best : marker),
    undefined,
  )
  return nearest && getDistance(nearest) <= HIT_RADIUS_PX ? nearest : undefined
}

/**
 * Draw the annotations behind the series: a band for the duration of each outage and a line for each marker.
 */
function drawAnnotations(plot: uPlot, { markers, outages }: ChartProps, getColor: (name: string) => string) {
  const { ctx, bbox } = plot
  const colorVariables = { failed: '--bad', moving: '--moving' } as Record<string, string>
  const x = (time: number) =>
    Math.min(bbox.left + bbox.width, Math.max(bbox.left, plot.valToPos(time / 1000, 'x', true)))
  ctx.save()
  for (const outage of outages) {
    ctx.globalAlpha = 0.25
    ctx.fillStyle = getColor(colorVariables[outage.condition] ?? '--warn')
    ctx.fillRect(
      x(outage.from),
      bbox.top,
      Math.max(2 * devicePixelRatio, x(outage.until) - x(outage.from)),
      bbox.height,
    )
  }
  ctx.globalAlpha = 1
  ctx.lineWidth = devicePixelRatio
  ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio])
  for (const marker of markers) {
    ctx.strokeStyle = getColor(colorVariables[marker.condition] ?? '--warn')
    ctx.beginPath()
    ctx.moveTo(x(marker.at), bbox.top)
    ctx.lineTo(x(marker.at), bbox.top + bbox.height)
    ctx.stroke()
  }
  ctx.restore()
}
