import IconDatabase from '@tabler/icons-react/icons/IconDatabase'
import IconDisc from '@tabler/icons-react/icons/IconDisc'
import IconFolder from '@tabler/icons-react/icons/IconFolder'
import type { ReactNode } from 'react'
import { useI18n } from '../../i18n/format'
import type { Status } from '../../state/connectivity'
import { getLinkSegments, type Progress, type Storage } from '../../state/storage'
import classes from './Replicas.module.css'
import { StatusBadge, StatusNote } from './StatusBadge'

interface ReplicaProps {
  storage: Storage
  node: string
}

const findReplica = ({ storage, node }: ReplicaProps) => storage.replicas.find((own) => own.node === node)

/** Draw one node's part of the line that leads from the primary's disk to the disks of the other nodes. */
export function ReplicationLink({ storage, node, repair }: ReplicaProps & { repair?: ReactNode }) {
  const { t } = useI18n()
  const replica = findReplica({ storage, node })
  const { before, after, own } = getLinkSegments(storage, node)
  const status = storage.shared ? replica?.disk : replica?.link
  const label = storage.shared
    ? `${node}: ${storage.name}`
    : t('picture.link', { name: storage.name, from: storage.primary, to: node })
  return (
    <div className={classes.link}>
      {before && <i className={classes.before} data-health={before} />}
      {after && <i className={classes.after} data-health={after} />}
      {status && (
        <fieldset className={classes.label} data-health={status.condition} aria-label={label}>
          {!storage.shared && (
            <span>
              {storage.primary} → {node}
            </span>
          )}
          <StatusBadge status={status} />
          {replica?.progress && <Measurements progress={replica.progress} />}
          <StatusNote status={status} />
          {(status.condition === 'failed' || replica?.disk.condition === 'failed') && repair}
        </fieldset>
      )}
      {own && <i className={classes.drop} data-health={own} data-arrow={replica?.link ? true : undefined} />}
    </div>
  )
}

function Measurements({ progress }: { progress: Progress }) {
  const { t, bytes, duration, number, percent } = useI18n()
  const { lagBytes, lagTime, bytesLeft, filesLeft, rate, timeLeft, stalledFor } = progress
  const lag = [lagBytes !== undefined && bytes(lagBytes), lagTime !== undefined && duration(lagTime)].filter(
    Boolean,
  )
  const facts = [
    progress.verification && t(`picture.${progress.verification}`),
    progress.percent !== undefined && percent(progress.percent),
    lag.length > 0 && (lagTime === 0 ? t('picture.noLag') : t('picture.lag', { lag: lag.join(', ') })),
    bytesLeft && t('picture.bytesLeft', { size: bytes(bytesLeft) }),
    filesLeft && t('picture.filesLeft', { number: number(filesLeft) }),
    rate && `${bytes(rate)}/s`,
    timeLeft && t('picture.timeLeft', { time: duration(timeLeft) }),
    stalledFor && t('picture.stalledFor', { time: duration(stalledFor) }),
  ].filter(Boolean)
  return (
    facts.length > 0 && (
      <p className={classes.measurements}>
        {progress.percent !== undefined && <progress max={100} value={progress.percent} aria-hidden />}
        {facts.map((fact) => (
          <span key={String(fact)}>{fact}</span>
        ))}
      </p>
    )
  )
}

function DiskContent({ storage, status }: { storage: Storage; status: Status }) {
  const { t } = useI18n()
  const Icon = { ReplicatedDirectory: IconFolder, PostgreSQL: IconDatabase }[storage.kind] ?? IconDisc
  return (
    <>
      <span className={classes.name}>
        <Icon size={18} aria-hidden />
        <span>
          <b>{storage.path || storage.name}</b>{' '}
          <span className="quiet">
            {storage.kind === 'ReplicatedVolume' ? 'DRBD' : t(`kind.${storage.kind}`)}
          </span>
        </span>
      </span>
      <StatusBadge status={status} />
      <StatusNote status={status} />
    </>
  )
}

export function ReplicaDisk({ storage, node }: ReplicaProps) {
  const disk = findReplica({ storage, node })?.disk
  return (
    disk && (
      <fieldset className={classes.disk} data-health={disk.condition} aria-label={`${node}: ${storage.name}`}>
        <DiskContent storage={storage} status={disk} />
      </fieldset>
    )
  )
}

/** Draw a shared disk across all servers, in the grid row `row`. */
export function SharedDisk({ storage, row }: { storage: Storage; row: number }) {
  return (
    storage.shared && (
      <fieldset
        className={`${classes.disk} ${classes.shared}`}
        style={{ gridRow: row }}
        data-health={storage.shared.condition}
        aria-label={storage.name}
      >
        <DiskContent storage={storage} status={storage.shared} />
      </fieldset>
    )
  )
}
