import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import { getHeartbeatPairs, type HeartbeatState, type NodePair } from '../state/networks'
import type { Cluster } from '../state/snapshot'
import { Health } from './Health'
import classes from './Heartbeats.module.css'
import { Panel } from './Panel'

const CONDITIONS: Record<HeartbeatState, Condition> = {
  healthy: 'well',
  small: 'degraded',
  unreachable: 'failed',
  unknown: 'silent',
}
/** With more pairs than this, only the pairs with a fault are shown. */
const MAX_PAIRS = 15

/** Show the heartbeat state of each network between each pair of nodes, and when each fault began. */
export function Heartbeats({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const pairs = getHeartbeatPairs(cluster.nodes.values())
  const faulty = pairs.filter((pair) => pair.paths.some((path) => path.state !== 'healthy'))
  const visible = pairs.length > MAX_PAIRS ? faulty : pairs
  if (!pairs.some((pair) => pair.paths.length)) return null // Servers of older versions do not report this.
  return (
    <Panel title={t('networks.title')}>
      {visible.length < pairs.length && (
        <p className="quiet small">{t('networks.others', { count: pairs.length - faulty.length })}</p>
      )}
      <ul className={classes.all}>
        {visible.map((pair) => (
          <li key={pair.nodes.join()}>
            <b>{pair.nodes.join(' – ')}</b>
            <PathList pair={pair} />
          </li>
        ))}
      </ul>
    </Panel>
  )
}

function PathList({ pair }: { pair: NodePair }) {
  const { t, time, fullTime } = useI18n()
  return (
    <ul>
      {pair.paths.map((path) => (
        <li key={path.addresses.join()}>
          <span className="quiet">{path.addresses.join(' – ')}</span>
          <span title={fullTime(path.since)}>
            <Health condition={CONDITIONS[path.state]}>
              {path.since
                ? t(`networks.${path.state}Since`, { time: time(path.since) })
                : t(`networks.${path.state}`)}
            </Health>
          </span>
        </li>
      ))}
    </ul>
  )
}
