import { timestampMs } from '@bufbuild/protobuf/wkt'
import { type PointerEvent, useState } from 'react'
import type { Bar } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import classes from './EventHistogram.module.css'

const SEVERITIES = [
  ['normal', 'silent'],
  ['warning', 'alone'],
  ['critical', 'failed'],
] as const

const toMilliseconds = (time: Bar['begin']) => (time ? timestampMs(time) : 0)

/** Show the number of events over time. Dragging across the histogram selects a time range. */
export function EventHistogram({
  bars,
  onSelect,
}: {
  bars: Bar[]
  onSelect: (from: number, until: number) => void
}) {
  const { t, time, fullTime, number } = useI18n()
  const [drag, setDrag] = useState<[number, number]>()
  const maxCount = Math.max(1, ...bars.map((bar) => bar.normal + bar.warning + bar.critical))
  const getBarIndex = (event: PointerEvent<SVGSVGElement>) => {
    const box = event.currentTarget.getBoundingClientRect()
    const position = Math.floor(((event.clientX - box.left) / box.width) * bars.length)
    return Math.min(bars.length - 1, Math.max(0, position))
  }
  const [first, last] = drag ? [Math.min(...drag), Math.max(...drag)] : [-1, -1]
  const endDrag = () => {
    const [from, until] = [toMilliseconds(bars[first]?.begin), toMilliseconds(bars[last]?.end)]
    setDrag(undefined)
    if (from && until) onSelect(from, until)
  }
  const total = bars.reduce((sum, bar) => sum + bar.normal + bar.warning + bar.critical, 0)
  const span = { from: fullTime(bars[0]?.begin), until: fullTime(bars.at(-1)?.end) }
  return (
    <figure className={classes.bars}>
      <svg
        viewBox={`0 0 ${Math.max(1, bars.length)} 100`}
        preserveAspectRatio="none"
        role="img"
        aria-label={t('history.histogram', { count: total, ...span })}
        onPointerDown={(event) => {
          event.currentTarget.setPointerCapture(event.pointerId)
          setDrag([getBarIndex(event), getBarIndex(event)])
        }}
        onPointerMove={(event) => drag && setDrag([drag[0], getBarIndex(event)])}
        onPointerUp={endDrag}
        onPointerCancel={() => setDrag(undefined)}
      >
        {bars.map((bar, index) => {
          let top = 100
          return (
            <g key={toMilliseconds(bar.begin)} data-chosen={(index >= first && index <= last) || undefined}>
              <rect className={classes.ground} x={index} y={0} width={1} height={100}>
                <title>{`${fullTime(bar.begin)}: ${number(bar.normal + bar.warning + bar.critical)}`}</title>
              </rect>
              {SEVERITIES.map(([severity, health]) => {
                // The minimum height keeps one critical event visible among a thousand others.
                const height = bar[severity] && Math.max(4, (bar[severity] / maxCount) * 92)
                top -= height
                return (
                  height > 0 && (
                    <rect
                      key={severity}
                      data-health={health}
                      className={classes.part}
                      x={index + 0.1}
                      y={top}
                      width={0.8}
                      height={height}
                    />
                  )
                )
              })}
            </g>
          )
        })}
      </svg>
      <figcaption className="row apart quiet small">
        <span>{time(bars[0]?.begin)}</span>
        <span>{t('history.drag')}</span>
        <span>{time(bars.at(-1)?.end)}</span>
      </figcaption>
    </figure>
  )
}
