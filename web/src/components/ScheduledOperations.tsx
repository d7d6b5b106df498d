import { Button } from '@mantine/core'
import IconClock from '@tabler/icons-react/icons/IconClock'
import { useMutation } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { type GroupView, Operations } from '../generated/hasys/v1/api_pb'
import { OperationSpec_Type as Type } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import classes from './ScheduledOperations.module.css'

/** List the operations that start or end at a scheduled time. */
export function ScheduledOperations({
  cluster,
  view,
  allowed,
}: {
  cluster: string
  view: GroupView
  allowed: boolean
}) {
  const { t, translateActor, time, fullTime } = useI18n()
  const cancel = useMutation({
    mutationFn: (cancels: string) =>
      rpc(
        Operations.method.create,
        { spec: { type: Type.Cancel, cancels, group: view.name }, requestId: crypto.randomUUID() },
        cluster,
      ),
  })
  if (!view.planned.length && !view.pausedUntil) return null
  return (
    <ul className={classes.all} data-health="moving">
      {view.pausedUntil && (
        <li>
          <IconClock size={18} aria-hidden />
          <span title={fullTime(view.pausedUntil)}>
            {t('scheduled.paused', { time: time(view.pausedUntil) })}
          </span>
        </li>
      )}
      {view.planned.map((scheduled) => (
        <li key={scheduled.operation}>
          <IconClock size={18} aria-hidden />
          <span title={fullTime(scheduled.at)}>
            {t(scheduled.node ? 'scheduled.move' : 'scheduled.moveAny', {
              time: time(scheduled.at),
              node: scheduled.node,
            })}{' '}
            <span className="quiet">
              {[translateActor(scheduled.actor), scheduled.reason].filter(Boolean).join(': ')}
            </span>
          </span>
          {allowed && (
            <Button
              size="compact-sm"
              variant="default"
              loading={cancel.isPending}
              onClick={() => cancel.mutate(scheduled.operation)}
            >
              {t('scheduled.cancel')}
            </Button>
          )}
        </li>
      ))}
      {cancel.error && <li className="warn">{cancel.error.message}</li>}
    </ul>
  )
}
