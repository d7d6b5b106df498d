// The change history of the settings. Undo loads an earlier state into the forms, to be saved like any other
// change.
import { Button } from '@mantine/core'
import IconArrowBackUp from '@tabler/icons-react/icons/IconArrowBackUp'
import { useQueries } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Panel } from '../components/Panel'
import { Past, type PastEvent } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { getEventKey } from '../state/eventHistory'
import classes from './ChangeHistory.module.css'
import type { Draft } from './draft'
import { revertChange } from './revert'

const MAX_ENTRIES = 15
const REFETCH_INTERVAL_MS = 5000
const CHANGE_FILTER = 'reason:ObjectChanged reason:ObjectCreated reason:ObjectDeleted'

export function ChangeHistory({ draft }: { draft: Draft }) {
  const { t, time, fullTime } = useI18n()
  const { cluster, group } = draft
  const filters = group
    ? [`group:${cluster}/${group}`]
    : [`cluster:${cluster} Fencing`, `cluster:${cluster} Cluster`]
  const events = useQueries({
    queries: filters.map((filter) => ({
      queryKey: ['past', 'changes', filter, draft.original],
      queryFn: () => rpc(Past.method.events, { text: `${filter} ${CHANGE_FILTER}`, limit: MAX_ENTRIES }),
      refetchInterval: REFETCH_INTERVAL_MS, // The manager learns of a change shortly after it is saved.
    })),
    combine: (responses) => takeNewest(responses.flatMap(({ data }) => data?.events ?? [])),
  }).filter((entry) => group || ['Cluster', 'Fencing'].includes(entry.event?.regarding?.kind ?? ''))
  if (!events.length) return null
  return (
    <Panel title={t('settings.history')} flush>
      <ol className={classes.all}>
        {events.map((entry) => {
          const items = entry.event && revertChange(draft.items, entry.event)
          return (
            <li key={getEventKey(entry)}>
              <time className="quiet" title={fullTime(entry.event?.time)}>
                {time(entry.event?.time)}
              </time>
              <span>{entry.event?.message}</span>
              {items && (
                <Button
                  size="compact-xs"
                  variant="subtle"
                  leftSection={<IconArrowBackUp size={14} />}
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

function takeNewest(events: readonly PastEvent[]): PastEvent[] {
  const unique = [...new Map(events.map((entry) => [getEventKey(entry), entry])).values()]
  const getVersion = (entry: PastEvent) => Number(entry.event?.metadata?.resourceVersion ?? 0)
  return unique.sort((a, b) => getVersion(b) - getVersion(a)).slice(0, MAX_ENTRIES)
}
