// Who changed these settings, and the way back: an earlier state is put into the forms, and saved like any other change.
import { Button } from '@mantine/core'
import Back from '@tabler/icons-react/icons/IconArrowBackUp'
import { useQueries } from '@tanstack/react-query'
import { ask } from '../api/client'
import { Panel } from '../components/Panel'
import { Past, type PastEvent } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { keyOf as eventKey } from '../state/eventHistory'
import classes from './ChangeHistory.module.css'
import type { Draft } from './draft'
import { withoutChange } from './revert'

const SHOWN = 15
const RENEWED = 5000
const CHANGES = 'reason:ObjectChanged reason:ObjectCreated reason:ObjectDeleted'

export function History({ draft }: { draft: Draft }) {
  const { t, said, time, fullTime } = useWords()
  const { cluster, group } = draft
  const about = group
    ? [`group:${cluster}/${group}`]
    : [`cluster:${cluster} Fencing`, `cluster:${cluster} Cluster`]
  const events = useQueries({
    queries: about.map((words) => ({
      queryKey: ['past', 'changes', words, draft.before],
      queryFn: () => ask(Past.method.events, { text: `${words} ${CHANGES}`, limit: SHOWN }),
      refetchInterval: RENEWED, // the manager hears of a change a moment after it was saved
    })),
    combine: (answers) => newest(answers.flatMap(({ data }) => data?.events ?? [])),
  }).filter((one) => group || ['Cluster', 'Fencing'].includes(one.event?.regarding?.kind ?? ''))
  if (!events.length) return null
  return (
    <Panel title={t('settings.history')} flush>
      <ol className={classes.all}>
        {events.map((one) => {
          const items = one.event && withoutChange(draft.items, one.event)
          return (
            <li key={eventKey(one)}>
              <time className="quiet" title={fullTime(one.event?.time)}>
                {time(one.event?.time)}
              </time>
              <span>{said(one.event?.message ?? '')}</span>
              {items && (
                <Button
                  size="compact-xs"
                  variant="subtle"
                  leftSection={<Back size={14} />}
                  onClick={() => draft.set(items)}
                >
                  {t('settings.undo')}
                </Button>
              )}
            </li>
          )
        })}
      </ol>
    </Panel>
  )
}

function newest(events: readonly PastEvent[]): PastEvent[] {
  const once = [...new Map(events.map((one) => [eventKey(one), one])).values()]
  const at = (one: PastEvent) => Number(one.event?.metadata?.resourceVersion ?? 0)
  return once.sort((a, b) => at(b) - at(a)).slice(0, SHOWN)
}
