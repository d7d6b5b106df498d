import type { Mark } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import classes from './MoveTimeline.module.css'

const BAD = ['GroupFailed', 'GroupBlocked', 'ResourceFailed', 'MonitorFailed', 'Fenced']
const GOOD = ['GroupRunning', 'GroupDegraded', 'FirstAnswer']

const ms = (time: Mark['begin']) => (time ? Number(time.seconds) * 1000 + time.nanos / 1e6 : 0)

function health(mark: Mark): string {
  if (BAD.includes(mark.reason)) return 'failed'
  if (GOOD.includes(mark.reason)) return 'well'
  return mark.reason === 'Detected' ? 'alone' : 'moving'
}

/** What comes much later than the end stands at the edge, so that the rest keeps its room. */
function scaleOf(marks: Mark[]): number {
  const end = marks.find((mark) => GOOD.includes(mark.reason) || BAD.slice(0, 2).includes(mark.reason))
  const near = 2 * ms((end ?? marks.at(-1))?.end)
  return Math.max(1, ...marks.map((mark) => ms(mark.end)).filter((at) => at <= near))
}

function place(mark: Mark, longest: number) {
  const begin = Math.min(100, (100 * ms(mark.begin)) / longest)
  const width = Math.min(100 - begin, (100 * (ms(mark.end) - ms(mark.begin))) / longest)
  return { left: `min(${begin}%, 100% - 3px)`, width: `${width}%` }
}

/** Where the time of a move went, in one line. */
export function Strip({ marks }: { marks: Mark[] }) {
  const longest = scaleOf(marks)
  return (
    <span className={classes.strip} aria-hidden>
      {marks.map((mark) => (
        <i
          key={`${mark.reason}${mark.what}${ms(mark.begin)}`}
          data-health={health(mark)}
          style={place(mark, longest)}
        />
      ))}
    </span>
  )
}

/** The same, step by step. */
export function Course({ marks }: { marks: Mark[] }) {
  const { said, duration } = useWords()
  const longest = scaleOf(marks)
  return (
    <ol className={classes.course}>
      {marks.map((mark) => (
        <li key={`${mark.reason}${mark.what}${ms(mark.begin)}`}>
          <span className={classes.at}>+{duration(ms(mark.begin))}</span>
          <span className="quiet">{mark.node}</span>
          <span>{said(mark.what)}</span>
          <span className={classes.lasted}>
            {ms(mark.end) > ms(mark.begin) && duration(ms(mark.end) - ms(mark.begin))}
          </span>
          <span className={classes.strip} aria-hidden>
            <i data-health={health(mark)} style={place(mark, longest)} />
          </span>
        </li>
      ))}
    </ol>
  )
}
