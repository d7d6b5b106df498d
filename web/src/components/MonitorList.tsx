import type { MonitorView } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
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

interface MonitorsProps {
  monitors: readonly MonitorView[]
  /** For somebody who may let them look now. */
  looks?: { cluster: string; group: string; nodes: readonly string[] }
}

/** What is watched, how it is, and what follows when it fails. */
export function Monitors({ monitors, looks }: MonitorsProps) {
  const { t, said } = useWords()
  if (!monitors.length) return <p className={`quiet small ${classes.none}`}>{t('monitor.none')}</p>
  return (
    <ul className={classes.all}>
      {monitors.map((monitor) => (
        <li key={`${monitor.name} ${monitor.node}`}>
          <div>
            <b>{monitor.name}</b>{' '}
            <span className="quiet small">
              {[said(monitor.watches), monitor.node].filter(Boolean).join(' · ')}
            </span>
            <div className="small quiet">
              {t('monitor.then', { action: said(monitor.action || 'Alert') })}
            </div>
            {monitor.message && <div className="small">{said(monitor.message)}</div>}
            {looks && monitor.watches !== 'copy' && (
              <TryMonitor
                cluster={looks.cluster}
                group={looks.group}
                name={monitor.name}
                nodes={monitor.node ? [monitor.node] : looks.nodes}
              />
            )}
          </div>
          <Health condition={CONDITIONS[monitor.state] ?? 'silent'}>{said(monitor.state)}</Health>
        </li>
      ))}
    </ul>
  )
}
