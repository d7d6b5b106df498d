import type { SeatView } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import type { Condition } from '../state/health'
import { Health } from './Health'
import classes from './MonitorList.module.css'

const CONDITIONS: Record<string, Condition> = {
  Running: 'well',
  Degraded: 'degraded',
  Starting: 'moving',
  Stopping: 'moving',
  Stopped: 'stopped',
  Blocked: 'failed',
  Failed: 'failed',
}

/** The nodes of a farm, and which part of the clients each of them has. */
export function Shares({ seats }: { seats: readonly SeatView[] }) {
  const { t, said } = useWords()
  return (
    <ul className={classes.all}>
      {seats.map((seat) => (
        <li key={seat.node}>
          <div>
            <b>{seat.node}</b>{' '}
            <span className="quiet small">{t('group.percent', { percent: seat.percent })}</span>
            {seat.relay && <div className="small quiet">{t('group.relay')}</div>}
            {seat.why && <div className="small">{said(seat.why)}</div>}
          </div>
          <Health condition={CONDITIONS[seat.phase] ?? 'silent'}>{said(seat.phase)}</Health>
        </li>
      ))}
    </ul>
  )
}
