import { Link } from 'wouter'
import type { HostFacts } from '../../generated/hasys/v1/monitors_pb'
import { useI18n } from '../../i18n/format'
import { useLoadSeries } from '../../state/liveStore'
import type { Server } from '../../state/picture'
import { nodePath } from '../../state/url'
import { RoleBadge } from '../RoleBadge'
import { Sparkline } from '../Sparkline'
import classes from './ServerSummary.module.css'
import { StatusBadge, StatusNote } from './StatusBadge'

/** The roles that only repeat the state of the node. */
const NODE_STATES = ['Lost', 'NotReady', 'Drained']

/** Show a server's role in its group. */
export function ServerRole({ role }: { role: string }) {
  const { t } = useI18n()
  return <RoleBadge role={NODE_STATES.includes(role) ? t('role.none') : role || t('picture.roleUnknown')} />
}

/** Show a server's state, role, clock, load and hardware. */
export function ServerSummary({
  cluster,
  server,
  compact,
}: {
  cluster: string
  server: Server
  compact: boolean
}) {
  const { t, time, fullTime, percent, bytes } = useI18n()
  const series = useLoadSeries(cluster, server.name)
  const { figures } = server
  return (
    <div className={classes.summary}>
      <header className={classes.line}>
        <Link href={nodePath(cluster, server.name)} className={`name ${classes.name}`}>
          {server.name}
        </Link>
        <StatusBadge status={server.status} />
      </header>
      <div className={classes.line}>
        <span className={classes.role} data-active={server.role === 'Active' || undefined}>
          <ServerRole role={server.role} />
        </span>
        {server.virtualIps.length > 0 && (
          <span className={classes.address}>
            <span className="quiet">{t('kind.VirtualIP')}</span> <b>{server.virtualIps.join(', ')}</b>
          </span>
        )}
        {server.share !== undefined && <span>{t('group.percent', { percent: server.share })}</span>}
      </div>
      <StatusNote status={server.status} />
      {server.isDiskFailed && (
        <p>
          <StatusBadge status={{ condition: 'failed', word: 'systemDiskFailed' }} />
        </p>
      )}
      {figures ? (
        <>
          <div className={classes.loads}>
            {(['cpu', 'memory'] as const).map((metric) => (
              <div key={metric}>
                <div className={classes.line}>
                  <span className="quiet">{t(`common.${metric}`)}</span>
                  <b>{percent(figures[metric])}</b>
                </div>
                <Sparkline values={series?.[metric] ?? []} height={28} bars={metric === 'cpu'} />
              </div>
            ))}
          </div>
          <p className={`${classes.facts} quiet`}>
            <span title={fullTime(figures.time)}>{t('picture.clock', { time: time(figures.time) })}</span>
            <span>{t('picture.processes', { number: figures.processes })}</span>
            {figures.disk && !compact && (
              <span className={classes.throughput}>
                {t('picture.diskRates', {
                  read: bytes(figures.disk.read),
                  written: bytes(figures.disk.written),
                })}
              </span>
            )}
          </p>
          {figures.host && !compact && <Hardware host={figures.host} />}
        </>
      ) : (
        <p className="quiet">{t('picture.noMetrics')}</p>
      )}
    </div>
  )
}

function Hardware({ host }: { host: HostFacts }) {
  const { t, number, duration } = useI18n()
  const facts = [
    host.model !== 'unknown' && host.model,
    `${host.processors} × ${host.processor}`,
    t('picture.memory', { size: number(Number(host.memory) / 2 ** 30, 1) }),
    host.disks.length > 0 && t('picture.disks', { models: host.disks.join(', ') }),
    `Linux ${host.kernel}`,
    t('picture.uptime', { time: duration(host.uptime) }),
  ]
  return (
    <details className={`${classes.hardware} quiet`} open={window.innerWidth > 600}>
      <summary>{host.os}</summary>
      {facts.filter(Boolean).join(' · ')}
    </details>
  )
}
