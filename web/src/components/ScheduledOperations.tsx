import { Button } from '@mantine/core'
import Clock from '@tabler/icons-react/icons/IconClock'
import { useMutation } from '@tanstack/react-query'
import { ask } from '../api/client'
import { type GroupView, Operations } from '../generated/hasys/v1/api_pb'
import { OperationSpec_Type as Type } from '../generated/hasys/v1/objects_pb'
import { useWords } from '../i18n/format'
import classes from './ScheduledOperations.module.css'

/** What begins or ends by itself at a time. */
export function Planned({ cluster, view, allowed }: { cluster: string; view: GroupView; allowed: boolean }) {
  const { t, said, time, fullTime } = useWords()
  const cancel = useMutation({
    mutationFn: (cancels: string) =>
      ask(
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
          <Clock size={18} aria-hidden />
          <span title={fullTime(view.pausedUntil)}>
            {t('planned.paused', { time: time(view.pausedUntil) })}
          </span>
        </li>
      )}
      {view.planned.map((one) => (
        <li key={one.operation}>
          <Clock size={18} aria-hidden />
          <span title={fullTime(one.at)}>
            {t(one.node ? 'planned.move' : 'planned.moveAny', { time: time(one.at), node: one.node })}{' '}
            <span className="quiet">{[one.actor, one.reason].filter(Boolean).join(': ')}</span>
          </span>
          {allowed && (
            <Button
              size="compact-sm"
              variant="default"
              loading={cancel.isPending}
              onClick={() => cancel.mutate(one.operation)}
            >
              {t('planned.cancel')}
            </Button>
          )}
        </li>
      ))}
      {cancel.error && <li className="warn">{said(cancel.error.message)}</li>}
    </ul>
  )
}
