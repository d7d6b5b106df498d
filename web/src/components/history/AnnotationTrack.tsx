import IconArrowsExchange from '@tabler/icons-react/icons/IconArrowsExchange'
import IconBoltOff from '@tabler/icons-react/icons/IconBoltOff'
import { Link } from 'wouter'
import { useI18n } from '../../i18n/format'
import type { ChartMarker, Outage, Placement, TimeSpan } from '../../state/annotations'
import { getSeriesColor, LEFT_MARGIN_PX, RIGHT_MARGIN_PX } from '../Chart'
import classes from './AnnotationTrack.module.css'

interface AnnotationTrackProps {
  span: TimeSpan
  markers: readonly ChartMarker[]
  outages: readonly Outage[]
  /** The nodes on which the group ran. Empty on the page of a node. */
  placements: readonly Placement[]
  /** The nodes of the charts, in the order of their colors. */
  nodes: readonly string[]
}

/**
 * Render a track, aligned with the charts below it, that shows where a group ran, its outages, and a link for
 * each marker.
 */
export function AnnotationTrack({ span, markers, outages, placements, nodes }: AnnotationTrackProps) {
  const { t, fullTime } = useI18n()
  const toPercent = (time: number) =>
    Math.min(100, Math.max(0, (100 * (time - span.from)) / (span.until - span.from)))
  const getPosition = (range: TimeSpan) => ({
    left: `${toPercent(range.from)}%`,
    width: `${toPercent(range.until) - toPercent(range.from)}%`,
  })
  const getColor = (node: string) =>
    `var(${nodes.includes(node) ? getSeriesColor(nodes.indexOf(node)) : '--none'})`
  return (
    <section
      className={classes.happened}
      style={{ marginLeft: LEFT_MARGIN_PX, marginRight: RIGHT_MARGIN_PX }}
      aria-label={t('charts.annotations')}
    >
      {placements.length > 0 && <span className={classes.caption}>{t('charts.active')}</span>}
      {placements.map((placement) => (
        <span
          key={placement.from}
          className={classes.stay}
          style={{ ...getPosition(placement), color: getColor(placement.node) }}
          title={placement.node}
        >
          <span>{placement.node}</span>
        </span>
      ))}
      {outages.map((outage) => (
        <i
          key={outage.from}
          className={classes.outage}
          data-health={outage.condition}
          style={getPosition(outage)}
        />
      ))}
      {markers.map((marker) => {
        const kindLabel = t(marker.kind === 'outage' ? 'charts.outage' : `moves.${marker.kind}`)
        const text = t('charts.marker', {
          time: fullTime(marker.at),
          of: marker.subject,
          what: kindLabel,
          way: marker.route,
        }).trim()
        const Icon = marker.kind === 'outage' ? IconBoltOff : IconArrowsExchange
        return (
          <Link
            key={`${marker.subject} ${marker.at}`}
            href={marker.href}
            className={classes.mark}
            data-health={marker.condition}
            style={{ left: `${toPercent(marker.at)}%` }}
            title={[text, marker.cause].filter(Boolean).join('\n')}
            aria-label={text}
          >
            <Icon size={14} aria-hidden />
          </Link>
        )
      })}
    </section>
  )
}
