import { durationMs, type Timestamp } from '@bufbuild/protobuf/wkt'
import { Button, Loader } from '@mantine/core'
import IconAlertOctagon from '@tabler/icons-react/icons/IconAlertOctagon'
import IconCircleCheck from '@tabler/icons-react/icons/IconCircleCheck'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../api/client'
import { Operations } from '../generated/hasys/v1/api_pb'
import type { DrillReport, Event } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import { type Action, getActionSubject } from '../state/actions'
import { displayName } from '../state/displayName'
import type { Cluster } from '../state/snapshot'
import { DrillSteps } from './DrillSteps'
import classes from './OperationProgress.module.css'

const POLL_INTERVAL_MS = 400

interface OperationProgressProps {
  cluster: Cluster
  action: Action
  /** The name of the operation. */
  operation: string
  /** The name of the last event before the operation. */
  afterEvent: string
  /** For a drill with a chosen time, backup or duration: the group's last report of that kind. */
  inspection?: DrillReport
  onClose: () => void
}

/** Show the progress of an operation until it succeeds or fails. */
export function OperationProgress({
  cluster,
  action,
  operation,
  afterEvent,
  inspection,
  onClose,
}: OperationProgressProps) {
  const { t, time, duration } = useI18n()
  const operationQuery = useQuery({
    queryKey: ['operation', cluster.id, operation],
    queryFn: () => rpc(Operations.method.get, { name: operation }, cluster.id),
    refetchInterval: (query) => (isFinished(query.state.data?.status?.state) ? false : POLL_INTERVAL_MS),
    gcTime: 0,
  })
  const status = operationQuery.data?.status
  const planned = operationQuery.data?.spec?.at !== undefined && status?.state === 'Pending'
  const finished = isFinished(status?.state) || planned
  const succeeded = status?.state === 'Succeeded' || planned
  const subject = getActionSubject(action)
  const view = cluster.groups.get(subject)?.view
  const name = displayName(subject, view?.labels)
  const report = inspection ?? view?.drill
  const [previousDrillStart] = useState(report?.began)
  const drill = action.name === 'drill' && isNewDrill(report?.began, previousDrillStart) ? report : undefined
  const ResultIcon = succeeded ? IconCircleCheck : IconAlertOctagon
  const getStatusText = () => {
    if (planned) return t('scheduled.moveAny', { time: time(operationQuery.data?.spec?.at) })
    if (finished && drill)
      return t(succeeded ? 'drill.proven' : 'drill.notProven', { group: name, node: drill.node })
    if (!finished || !succeeded || !view || action.name === 'drill') return status?.message ?? ''
    return view.active
      ? t('action.runningOn', { group: name, node: view.active })
      : t('action.notRunning', { group: name })
  }
  return (
    <div className="stack">
      <div
        className={classes.state}
        data-health={finished ? (succeeded ? 'well' : 'failed') : 'moving'}
        role="status"
      >
        {finished ? (
          <ResultIcon size={36} color="var(--health)" aria-hidden />
        ) : (
          <Loader size={30} color="var(--health)" />
        )}
        <div>
          <b>
            {t(
              planned
                ? 'action.planned'
                : finished
                  ? succeeded
                    ? 'action.done'
                    : 'action.failed'
                  : 'action.running',
            )}
          </b>
          <p>
            {getStatusText()}{' '}
            {finished &&
              status?.duration &&
              durationMs(status.duration) > 0 &&
              t('action.took', { time: duration(status.duration) })}
          </p>
          {operationQuery.error && !finished && <p className="warn">{operationQuery.error.message}</p>}
        </div>
      </div>
      {action.name === 'drill' && !finished && <p className="quiet">{t('drill.durationHint')}</p>}
      {finished && drill?.trouble && !drill.steps.length && <p className="warn">{drill.trouble}</p>}
      {finished && drill && <DrillSteps report={drill} />}
      <ProgressEvents
        events={cluster.events.filter((event) => isLater(event, afterEvent) && isAbout(event, action))}
      />
      <div style={{ textAlign: 'right' }}>
        <Button variant={finished ? 'filled' : 'default'} onClick={onClose} data-autofocus>
          {t(finished ? 'action.close' : 'action.leave')}
        </Button>
      </div>
    </div>
  )
}

/**
 * Return whether a new drill has started. If it failed to start, the report is still that of the previous
 * drill.
 */
function isNewDrill(current?: Timestamp, previous?: Timestamp): boolean {
  return current !== undefined && (current.seconds !== previous?.seconds || current.nanos !== previous.nanos)
}

function isFinished(state: string | undefined): boolean {
  return state === 'Succeeded' || state === 'Failed'
}

function isLater(event: Event, afterEvent: string): boolean {
  const getSequence = (name: string) => Number(name.replace(/\D/g, '') || 0)
  return getSequence(event.metadata?.name ?? '') > getSequence(afterEvent)
}

function isAbout(event: Event, { spec, targetGroup: drillGroup }: Action): boolean {
  const subject = event.regarding
  if (drillGroup) return event.reason.startsWith('Drill') && subject?.name === drillGroup
  if (spec.group) return subject?.group === spec.group || subject?.name === spec.group
  return event.node === spec.node || subject?.name === spec.node || subject?.kind === 'Group'
}

function ProgressEvents({ events }: { events: Event[] }) {
  const { time, duration } = useI18n()
  return (
    <ol className={classes.steps}>
      {events.map((event) => (
        <li key={event.metadata?.name}>
          <time>{time(event.time)}</time>
          <span>{event.message}</span>
          <span className="quiet">
            {event.duration && durationMs(event.duration) > 0 && duration(event.duration)}
          </span>
        </li>
      ))}
    </ol>
  )
}
