// Lines over time, with one cursor for all charts of a page.
import 'uplot/dist/uPlot.min.css'
import { useComputedColorScheme } from '@mantine/core'
import { useEffect, useRef } from 'react'
import uPlot from 'uplot'
import { useWords } from '../i18n/format'
import type { Mark, Outage, Span } from '../state/annotations'
import classes from './Chart.module.css'

/** Pixels beside the drawing, where the values stand: whatever must be in line with it has the same. */
export const LEFT = 62
export const RIGHT = 8
/** Pixels within which a click means a mark. */
const NEAR = 7

export interface Line {
  label: string
  values: readonly (number | null)[]
  colour: string
  dashed?: boolean
}

interface ChartProps {
  /** What it shows, for those who do not see it. */
  label: string
  span: Span
  /** Seconds since 1970, and for each line as many values. */
  times: readonly number[]
  lines: Line[]
  marks: readonly Mark[]
  outages: readonly Outage[]
  /** Where a click on a mark leads. */
  go: (href: string) => void
  /** Largest value; absent: as large as the values are. */
  most?: number
  height?: number
  write: (value: number) => string
  language: string
  timeZone?: string
}

export function Chart(props: ChartProps) {
  const { label, times, lines, most, height = 130, write, language, timeZone } = props
  const { t } = useWords()
  const place = useRef<HTMLDivElement>(null)
  const chart = useRef<uPlot>(undefined)
  const scheme = useComputedColorScheme('light')
  const latest = useRef(props)
  latest.current = props
  const kinds = lines.map((line) => `${line.label} ${line.colour} ${line.dashed}`).join()
  const hours = (props.span.until - props.span.from) / 3_600_000

  // biome-ignore lint/correctness/useExhaustiveDependencies: new values do not need a new chart
  useEffect(() => {
    const element = place.current
    if (!element) return
    const colour = (name: string) => getComputedStyle(element).getPropertyValue(name)
    const format = (options: Intl.DateTimeFormatOptions) =>
      new Intl.DateTimeFormat(language, { hourCycle: 'h23', timeZone, ...options })
    const clock = format({ hour: '2-digit', minute: '2-digit' })
    const day = format({ month: 'numeric', day: 'numeric', hour: '2-digit', minute: '2-digit' })
    const full = format({ dateStyle: 'medium', timeStyle: 'medium' })
    const axis = {
      stroke: colour('--quiet'),
      grid: { stroke: colour('--line'), width: 1 },
      ticks: { show: false },
    }
    const made = new uPlot(
      {
        width: element.clientWidth,
        height,
        padding: [8, RIGHT, 0, 0],
        cursor: { sync: { key: 'page' }, y: false, drag: { x: false, y: false } },
        legend: {
          live: true,
          markers: { dash: (_, line) => (lines[line - 1]?.dashed ? 'dashed' : 'solid') },
        },
        scales: {
          x: { range: () => [latest.current.span.from / 1000, latest.current.span.until / 1000] },
          y: { range: (_, low, high) => [Math.min(0, low ?? 0), most ?? Math.max(1, (high ?? 0) * 1.1)] },
        },
        axes: [
          {
            ...axis,
            size: 26,
            space: hours > 24 ? 110 : 70,
            values: (_, marks) => marks.map((mark) => (hours > 24 ? day : clock).format(mark * 1000)),
          },
          { ...axis, size: LEFT, space: 30, values: (_, marks) => marks.map(write) },
        ],
        series: [
          { label: t('frame.time'), value: (_, time) => (time ? full.format(time * 1000) : '') },
          ...lines.map((line) => ({
            label: line.label,
            stroke: colour(line.colour),
            width: 1.5,
            dash: line.dashed ? [5, 4] : undefined,
            points: { show: false },
            value: (_: uPlot, value: number | null) => (value === null ? '' : write(value)),
          })),
        ],
        hooks: { drawClear: [(plot) => drawHappened(plot, latest.current, colour)] },
      },
      dataOf(latest.current),
      element,
    )
    made.over.addEventListener('click', () => {
      const mark = nearest(made, latest.current.marks)
      if (mark) latest.current.go(mark.href)
    })
    made.over.addEventListener('mousemove', () => {
      made.over.style.cursor = nearest(made, latest.current.marks) ? 'pointer' : ''
    })
    chart.current = made
    const resized = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height }))
    resized.observe(element)
    return () => {
      resized.disconnect()
      made.destroy()
    }
  }, [scheme, kinds, height, language, timeZone, hours])

  // biome-ignore lint/correctness/useExhaustiveDependencies: they say that there are new values
  useEffect(() => {
    chart.current?.setData(dataOf(latest.current))
  }, [times, kinds])
  return <div ref={place} className={classes.chart} role="img" aria-label={label} />
}

const dataOf = ({ times, lines }: ChartProps) =>
  [times, ...lines.map((line) => line.values)] as uPlot.AlignedData

function nearest(plot: uPlot, marks: readonly Mark[]): Mark | undefined {
  const away = (mark: Mark) => Math.abs(plot.valToPos(mark.at / 1000, 'x') - (plot.cursor.left ?? -100))
  const found = marks.reduce<Mark | undefined>(
    (best, mark) => (best && away(best) <= away(mark) ? best : mark),
    undefined,
  )
  return found && away(found) <= NEAR ? found : undefined
}

/** Behind the lines: outages as wide as they lasted, and a line for each mark. */
function drawHappened(plot: uPlot, { marks, outages }: ChartProps, colour: (name: string) => string) {
  const { ctx, bbox } = plot
  const names = { failed: '--bad', moving: '--moving' } as Record<string, string>
  const x = (time: number) =>
    Math.min(bbox.left + bbox.width, Math.max(bbox.left, plot.valToPos(time / 1000, 'x', true)))
  ctx.save()
  for (const one of outages) {
    ctx.globalAlpha = 0.25
    ctx.fillStyle = colour(names[one.condition] ?? '--warn')
    ctx.fillRect(
      x(one.from),
      bbox.top,
      Math.max(2 * devicePixelRatio, x(one.until) - x(one.from)),
      bbox.height,
    )
  }
  ctx.globalAlpha = 1
  ctx.lineWidth = devicePixelRatio
  ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio])
  for (const mark of marks) {
    ctx.strokeStyle = colour(names[mark.condition] ?? '--warn')
    ctx.beginPath()
    ctx.moveTo(x(mark.at), bbox.top)
    ctx.lineTo(x(mark.at), bbox.top + bbox.height)
    ctx.stroke()
  }
  ctx.restore()
}
