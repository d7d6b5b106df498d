import type { MonitorView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import { Health } from './Health'
import classes from './MonitorList.module.css'
import { TryMonitor } from './TryMonitor'

const CONDITIONS: Record<string, Condition> = {
  Ok: 'well',
  Waiting: 'stopped',
  Idle: 'stopped',
  Restarting: 'moving',
  Failed: 'failed',
}

interface MonitorListProps {
  monitors: readonly MonitorView[]
  /** Set if the user may run the monitors on demand. */
  testTarget?: { cluster: string; group: string; nodes: readonly string[] }
}

/** List the monitors with their target, their state and their action on failure. */
export function MonitorList({ monitors, testTarget }: MonitorListProps) {
  const { t, translateLabel } = useI18n()
  if (!monitors.length) return <p className={`quiet small ${classes.none}`}>{t('monitor.none')}</p>
  return (
    <ul className={classes.all}>
      {monitors.map((monitor) => (
        <li key={`${monitor.name} ${monitor.node}`}>
          <div>
            <b>{monitor.name}</b>{' '}
            <span className="quiet small">
              {[translateLabel(monitor.watches), monitor.node].filter(Boolean).join(' · ')}
            </span>
            <div className="small quiet">
              {t('monitor.then', { action: translateLabel(monitor.action || 'Alert') })}
            </div>
            {monitor.message && <div className="small">{monitor.message}</div>}
            {testTarget && monitor.watches !== 'copy' && (
              <TryMonitor
                cluster={testTarget.cluster}
                group={testTarget.group}
                name={monitor.name}
                nodes={monitor.node ? [monitor.node] : testTarget.nodes}
              />
            )}
          </div>
          <Health condition={CONDITIONS[monitor.state] ?? 'silent'}>{translateLabel(monitor.state)}</Health>
        </li>
      ))}
    </ul>
  )
}
