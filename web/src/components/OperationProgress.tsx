import { durationMs, type Timestamp } from '@bufbuild/protobuf/wkt'
import { Button, Loader } from '@mantine/core'
import Bad from '@tabler/icons-react/icons/IconAlertOctagon'
import Good from '@tabler/icons-react/icons/IconCircleCheck'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../api/client'
import { Operations } from '../generated/hasys/v1/api_pb'
import type { Event } from '../generated/hasys/v1/objects_pb'
import { useWords } from '../i18n/format'
import { type Offer, subjectOf } from '../state/actions'
import type { Cluster } from '../state/snapshot'
import { DrillSteps } from './DrillSteps'
import classes from './OperationProgress.module.css'

const OFTEN = 400

interface ProgressProps {
  cluster: Cluster
  offer: Offer
  /** Name of the operation. */
  operation: string
  /** The event before it. */
  after: string
  close: () => void
}

/** Step by step what an operation does, until it has ended well or badly. */
export function Progress({ cluster, offer, operation, after, close }: ProgressProps) {
  const { t, said, time, duration } = useWords()
  const asked = useQuery({
    queryKey: ['operation', cluster.id, operation],
    queryFn: () => ask(Operations.method.get, { name: operation }, cluster.id),
    refetchInterval: (query) => (isOver(query.state.data?.status?.state) ? false : OFTEN),
    gcTime: 0,
  })
  const status = asked.data?.status
  const planned = asked.data?.spec?.at !== undefined && status?.state === 'Pending'
  const over = isOver(status?.state) || planned
  const good = status?.state === 'Succeeded' || planned
  const name = subjectOf(offer)
  const view = cluster.groups.get(name)?.view
  const [before] = useState(view?.drill?.began)
  const drill = offer.name === 'drill' && isAnother(view?.drill?.began, before) ? view?.drill : undefined
  const Sign = good ? Good : Bad
  const says = () => {
    if (planned) return t('planned.moveAny', { time: time(asked.data?.spec?.at) })
    if (over && drill) return t(good ? 'drill.proven' : 'drill.not', { group: name, node: drill.node })
    if (!over || !good || !view || offer.name === 'drill') return said(status?.message ?? '')
    return view.active
      ? t('offer.runsNow', { group: name, node: view.active })
      : t('offer.runsNot', { group: name })
  }
  return (
    <div className="stack">
      <div className={classes.state} data-health={over ? (good ? 'well' : 'failed') : 'moving'} role="status">
        {over ? (
          <Sign size={36} color="var(--health)" aria-hidden />
        ) : (
          <Loader size={30} color="var(--health)" />
        )}
        <div>
          <b>
            {t(planned ? 'offer.planned' : over ? (good ? 'offer.done' : 'offer.failed') : 'offer.running')}
          </b>
          <p>
            {says()}{' '}
            {over &&
              status?.duration &&
              durationMs(status.duration) > 0 &&
              t('offer.took', { time: duration(status.duration) })}
          </p>
          {asked.error && !over && <p className="warn">{said(asked.error.message)}</p>}
        </div>
      </div>
      {offer.name === 'drill' && !over && <p className="quiet">{t('drill.takes')}</p>}
      {over && drill && <DrillSteps report={drill} />}
      <Steps events={cluster.events.filter((event) => isLater(event, after) && isAbout(event, offer))} />
      <div style={{ textAlign: 'right' }}>
        <Button variant={over ? 'filled' : 'default'} onClick={close} data-autofocus>
          {t(over ? 'offer.close' : 'offer.leave')}
        </Button>
      </div>
    </div>
  )
}

/** A drill that never began leaves the result of the last one. */
function isAnother(now?: Timestamp, before?: Timestamp): boolean {
  return now !== undefined && (now.seconds !== before?.seconds || now.nanos !== before.nanos)
}

function isOver(state: string | undefined): boolean {
  return state === 'Succeeded' || state === 'Failed'
}

function isLater(event: Event, after: string): boolean {
  const number = (name: string) => Number(name.replace(/\D/g, '') || 0)
  return number(event.metadata?.name ?? '') > number(after)
}

function isAbout(event: Event, { spec, about: drilled }: Offer): boolean {
  const about = event.regarding
  if (drilled) return event.reason.startsWith('Drill') && about?.name === drilled
  if (spec.group) return about?.group === spec.group || about?.name === spec.group
  return event.node === spec.node || about?.name === spec.node || about?.kind === 'Group'
}

function Steps({ events }: { events: Event[] }) {
  const { said, time, duration } = useWords()
  return (
    <ol className={classes.steps}>
      {events.map((event) => (
        <li key={event.metadata?.name}>
          <time>{time(event.time)}</time>
          <span>{said(event.message)}</span>
          <span className="quiet">
            {event.duration && durationMs(event.duration) > 0 && duration(event.duration)}
          </span>
        </li>
      ))}
    </ol>
  )
}
