import Move from '@tabler/icons-react/icons/IconArrowsExchange'
import Outage from '@tabler/icons-react/icons/IconBoltOff'
import { Link } from 'wouter'
import { useWords } from '../../i18n/format'
import type { Outage as Gap, Mark, Span, Stay } from '../../state/annotations'
import { LEFT, RIGHT } from '../Chart'
import classes from './AnnotationTrack.module.css'

interface HappenedProps {
  span: Span
  marks: readonly Mark[]
  outages: readonly Gap[]
  /** Where the group ran; none for a node. */
  stays: readonly Stay[]
}

/** In line with the charts below it: where a group ran, when nobody was served, and a link for all that happened. */
export function Happened({ span, marks, outages, stays }: HappenedProps) {
  const { t, said, fullTime } = useWords()
  const share = (time: number) =>
    Math.min(100, Math.max(0, (100 * (time - span.from)) / (span.until - span.from)))
  const place = (one: Span) => ({
    left: `${share(one.from)}%`,
    width: `${share(one.until) - share(one.from)}%`,
  })
  return (
    <section
      className={classes.happened}
      style={{ marginLeft: LEFT, marginRight: RIGHT }}
      aria-label={t('charts.happened')}
    >
      {stays.map((stay) => (
        <span key={stay.from} className={classes.stay} style={place(stay)}>
          {stay.node}
        </span>
      ))}
      {outages.map((one) => (
        <i key={one.from} className={classes.outage} data-health={one.condition} style={place(one)} />
      ))}
      {marks.map((mark) => {
        const what = t(mark.kind === 'outage' ? 'charts.outage' : `moves.${mark.kind}`)
        const text = t('charts.mark', { time: fullTime(mark.at), of: mark.of, what, way: mark.way }).trim()
        const Icon = mark.kind === 'outage' ? Outage : Move
        return (
          <Link
            key={`${mark.of} ${mark.at}`}
            href={mark.href}
            className={classes.mark}
            data-health={mark.condition}
            style={{ left: `${share(mark.at)}%` }}
            title={[text, said(mark.cause)].filter(Boolean).join('\n')}
            aria-label={text}
          >
            <Icon size={14} aria-hidden />
          </Link>
        )
      })}
    </section>
  )
}
