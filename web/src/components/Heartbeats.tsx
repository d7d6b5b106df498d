import { useWords } from '../i18n/format'
import type { Condition } from '../state/health'
import { type Heartbeat, heartbeats, type Pair } from '../state/networks'
import type { Cluster } from '../state/snapshot'
import { Health } from './Health'
import classes from './Heartbeats.module.css'
import { Panel } from './Panel'

const CONDITIONS: Record<Heartbeat, Condition> = {
  well: 'well',
  small: 'degraded',
  silent: 'failed',
  unknown: 'silent',
}
/** From so many pairs on only those are shown where something is wrong. */
const MANY = 15

/** Which network carries heartbeats between whom, and since when one does not. */
export function Heartbeats({ cluster }: { cluster: Cluster }) {
  const { t } = useWords()
  const pairs = heartbeats(cluster.nodes.values())
  const wrong = pairs.filter((pair) => pair.ways.some((way) => way.state !== 'well'))
  const shown = pairs.length > MANY ? wrong : pairs
  if (!pairs.some((pair) => pair.ways.length)) return null // servers of an older version do not tell it
  return (
    <Panel title={t('networks.title')}>
      {shown.length < pairs.length && (
        <p className="quiet small">{t('networks.others', { count: pairs.length - wrong.length })}</p>
      )}
      <ul className={classes.all}>
        {shown.map((pair) => (
          <li key={pair.nodes.join()}>
            <b>{pair.nodes.join(' – ')}</b>
            <Ways pair={pair} />
          </li>
        ))}
      </ul>
    </Panel>
  )
}

function Ways({ pair }: { pair: Pair }) {
  const { t, time, fullTime } = useWords()
  return (
    <ul>
      {pair.ways.map((way) => (
        <li key={way.addresses.join()}>
          <span className="quiet">{way.addresses.join(' – ')}</span>
          <span title={fullTime(way.since)}>
            <Health condition={CONDITIONS[way.state]}>
              {way.since
                ? t(`networks.${way.state}Since`, { time: time(way.since) })
                : t(`networks.${way.state}`)}
            </Health>
          </span>
        </li>
      ))}
    </ul>
  )
}
