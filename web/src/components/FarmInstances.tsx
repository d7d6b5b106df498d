import type { SeatView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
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

/** List the instances of a farm with the share of clients that each one serves. */
export function FarmInstances({ instances }: { instances: readonly SeatView[] }) {
  const { t, translateLabel } = useI18n()
  return (
    <ul className={classes.all}>
      {instances.map((instance) => (
        <li key={instance.node}>
          <div>
            <b>{instance.node}</b>{' '}
            <span className="quiet small">{t('group.percent', { percent: instance.percent })}</span>
            {instance.relay && <div className="small quiet">{t('group.relay')}</div>}
            {instance.why && <div className="small">{instance.why}</div>}
          </div>
          <Health condition={CONDITIONS[instance.phase] ?? 'silent'}>{translateLabel(instance.phase)}</Health>
        </li>
      ))}
    </ul>
  )
}
