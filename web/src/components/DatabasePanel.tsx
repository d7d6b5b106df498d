import type { DatabaseReplicaView, DatabaseView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import { Health } from './Health'
import classes from './MonitorList.module.css'
import { Panel } from './Panel'

const CONDITIONS: Record<string, Condition> = {
  Primary: 'well',
  InStep: 'well',
  Following: 'well',
  Starting: 'moving',
  Promoting: 'moving',
  Copying: 'moving',
  Rewinding: 'moving',
  Stopped: 'stopped',
  Crashed: 'failed',
  Broken: 'failed',
}

/** Show the replication mode of a PostgreSQL database, and the timeline, lag and archiver of each replica. */
export function DatabasePanel({ name, database }: { name: string; database: DatabaseView }) {
  const { t, duration, translateLabel } = useI18n()
  // Without a primary, the record of the standbys may date from before a takeover.
  const standbys = database.replicas.some(({ state }) => state === 'Primary')
    ? database.synchronousStandbys
    : []
  const nodes = standbys.join(', ')
  const commits =
    standbys.length > 1
      ? t('database.waitsForQuorum', { number: database.acknowledgements, nodes })
      : nodes
        ? t('database.waitsForStandby', { node: nodes })
        : database.maxLag
          ? t('database.maxLag', { lag: duration(database.maxLag) })
          : t('database.noStandby')
  return (
    <Panel title={t('database.title', { name })} flush>
      <ul className={classes.all}>
        <li>
          <div>
            <b>{t('database.mode', { mode: translateLabel(database.replication) })}</b>
            <div className="small quiet">{commits}</div>
          </div>
        </li>
        {database.replicas.map((replica) => (
          <Replica key={replica.node} replica={replica} />
        ))}
      </ul>
    </Panel>
  )
}

function Replica({ replica }: { replica: DatabaseReplicaView }) {
  const { t, bytes, duration, translateLabel } = useI18n()
  const { details, lag } = replica
  const facts = [
    details?.version && `PostgreSQL ${details.version}`,
    details?.timeline && t('database.timeline', { timeline: details.timeline }),
    lag &&
      t('database.lag', { size: bytes(Number(lag.flushBytes)) }) +
        (lag.time?.seconds ? ` (${duration(lag.time)})` : ''),
    lag && t('database.replayLag', { size: bytes(Number(lag.replayBytes)) }),
    replica.canTakeOver && t('database.canTakeOver'),
  ]
  return (
    <li>
      <div>
        <b>{replica.node}</b> <span className="quiet small">{facts.filter(Boolean).join(' · ')}</span>
        <Archiver replica={replica} />
        <Configuration replica={replica} />
        <Slots replica={replica} />
        {details?.restore && (
          <div className="small warn">
            {t(`database.restore${details.restore.state}`, { label: details.restore.backup })}
          </div>
        )}
        {replica.message && <div className="small">{replica.message}</div>}
      </div>
      <Health condition={CONDITIONS[replica.state] ?? 'silent'}>{translateLabel(replica.state)}</Health>
    </li>
  )
}

function Configuration({ replica }: { replica: DatabaseReplicaView }) {
  const { t } = useI18n()
  const config = replica.details?.config
  if (!config) return null
  const pending =
    config.pendingRestart.length > 0 &&
    t('database.pendingRestart', { names: config.pendingRestart.join(', ') })
  return [config.error, pending, ...config.warnings].filter(Boolean).map((line) => (
    <div key={String(line)} className="small warn">
      {line}
    </div>
  ))
}

/** List the user's slots for the primary, and the usable copies for a standby, whose message names the others. */
function Slots({ replica }: { replica: DatabaseReplicaView }) {
  const { t, bytes, translateLabel } = useI18n()
  const slots = replica.details?.slots.filter((slot) => !slot.member && !slot.archive) ?? []
  if (replica.state !== 'Primary') {
    const names = slots.filter((slot) => !slot.type && !slot.problem).map((slot) => slot.name)
    return (
      names.length > 0 && (
        <div className="small quiet">{t('database.slotCopies', { names: names.join(', ') })}</div>
      )
    )
  }
  return slots.map((slot) => (
    <div key={slot.name} className={`small ${slot.problem ? 'warn' : 'quiet'}`}>
      {[
        t('database.slot', { name: slot.name, type: translateLabel(slot.type) }),
        slot.active ? t('database.slotConnected') : t('database.slotDisconnected'),
        slot.problem || t('database.slotRetains', { size: bytes(Number(slot.retainedBytes)) }),
      ].join(' · ')}
    </div>
  ))
}

function Archiver({ replica }: { replica: DatabaseReplicaView }) {
  const { t, time, translateLabel } = useI18n()
  const archiver = replica.details?.archiver
  if (!archiver) return null
  if (archiver.state === 'Off')
    return replica.state === 'Primary' && <div className="small quiet">{t('database.archiveOff')}</div>
  const facts = [
    t('database.archive', { state: translateLabel(archiver.state) }),
    archiver.lastWal && t('database.archiveLast', { file: archiver.lastWal, time: time(archiver.lastTime) }),
    archiver.pending && t('database.archivePending', { number: archiver.pending }),
  ]
  return (
    <div className={`small ${archiver.state === 'Working' ? 'quiet' : 'warn'}`}>
      {facts.filter(Boolean).join(' · ')}
    </div>
  )
}
