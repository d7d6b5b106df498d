import type { Mark } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import classes from './MoveTimeline.module.css'

const FAILURE_REASONS = [
  'GroupFailed',
  'GroupBlocked',
  'ResourceFailed',
  'MonitorFailed',
  'Fenced',
  'GroupDown',
]
const SUCCESS_REASONS = ['GroupRunning', 'GroupDegraded', 'FirstAnswer']

const toMilliseconds = (time: Mark['begin']) => (time ? Number(time.seconds) * 1000 + time.nanos / 1e6 : 0)

function getMarkHealth(mark: Mark): string {
  if (FAILURE_REASONS.includes(mark.reason)) return 'failed'
  if (SUCCESS_REASONS.includes(mark.reason)) return 'well'
  return mark.reason === 'Detected' ? 'alone' : 'moving'
}

/**
 * Return the duration that the timeline covers. Marks long after the end of the move are pinned to the edge,
 * so that they do not compress the others.
 */
function getScale(marks: Mark[]): number {
  const end = marks.find(
    (mark) => SUCCESS_REASONS.includes(mark.reason) || FAILURE_REASONS.slice(0, 2).includes(mark.reason),
  )
  const limit = 2 * toMilliseconds((end ?? marks.at(-1))?.end)
  return Math.max(1, ...marks.map((mark) => toMilliseconds(mark.end)).filter((time) => time <= limit))
}

function getPosition(mark: Mark, scale: number) {
  const begin = Math.min(100, (100 * toMilliseconds(mark.begin)) / scale)
  const width = Math.min(100 - begin, (100 * (toMilliseconds(mark.end) - toMilliseconds(mark.begin))) / scale)
  return { left: `min(${begin}%, 100% - 3px)`, width: `${width}%` }
}

/** Show the phases of a move in a single bar. */
export function MoveTimelineBar({ marks }: { marks: Mark[] }) {
  const scale = getScale(marks)
  return (
    <span className={classes.strip} aria-hidden>
      {marks.map((mark) => (
        <i
          key={`${mark.reason}${mark.what}${toMilliseconds(mark.begin)}`}
          data-health={getMarkHealth(mark)}
          style={getPosition(mark, scale)}
        />
      ))}
    </span>
  )
}

/** Show the phases of a move, one in each row. */
export function MoveTimeline({ marks }: { marks: Mark[] }) {
  const { duration } = useI18n()
  const scale = getScale(marks)
  return (
    <ol className={classes.course}>
      {marks.map((mark) => (
        <li key={`${mark.reason}${mark.what}${toMilliseconds(mark.begin)}`}>
          <span className={classes.at}>+{duration(toMilliseconds(mark.begin))}</span>
          <span className="quiet">{mark.node}</span>
          <span>{mark.what}</span>
          <span className={classes.lasted}>
            {toMilliseconds(mark.end) > toMilliseconds(mark.begin) &&
              duration(toMilliseconds(mark.end) - toMilliseconds(mark.begin))}
          </span>
          <span className={classes.strip} aria-hidden>
            <i data-health={getMarkHealth(mark)} style={getPosition(mark, scale)} />
          </span>
        </li>
      ))}
    </ol>
  )
}
