import { Alert, Button } from '@mantine/core'
import { useInfiniteQuery } from '@tanstack/react-query'
import { useMemo } from 'react'
import { ask } from '../../api/client'
import { Counters } from '../../components/Counters'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import { type Column, Table } from '../../components/Table'
import { type Delivery, Notifications } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import type { Condition } from '../../state/health'
import { useAddress } from '../../state/url'
import { DELIVERIES } from './useSave'

const STATES: Record<string, Condition> = {
  failed: 'failed',
  waiting: 'moving',
  delivered: 'well',
  dropped: 'stopped',
}
const PAGE = 200

/** What became of each message. What did not arrive is said as loudly as what failed. */
export function Deliveries() {
  const { t, said } = useWords()
  const [state, setState] = useAddress('deliveries')
  const past = useInfiniteQuery({
    queryKey: DELIVERIES,
    queryFn: ({ pageParam }) => ask(Notifications.method.deliveries, { before: pageParam }),
    initialPageParam: '',
    getNextPageParam: ({ deliveries }) => (deliveries.length < PAGE ? undefined : deliveries.at(-1)?.id),
    refetchInterval: 5000,
  })
  const all = useMemo(() => past.data?.pages.flatMap((page) => page.deliveries) ?? [], [past.data])
  const columns = useColumns()
  return (
    <Panel title={t('notifications.deliveries')}>
      <div className="stack">
        {past.error && <Alert color="red">{said(past.error.message)}</Alert>}
        <Counters
          label={t('overview.filter')}
          all={all.length}
          counts={Object.entries(STATES).map(([key, condition]) => ({
            key,
            condition,
            count: all.filter((one) => one.state === key).length,
            text: t(`notifications.state_${key}`),
          }))}
          chosen={state}
          choose={setState}
        />
        <Table
          label={t('notifications.deliveries')}
          rows={all.filter((one) => !state || one.state === state)}
          columns={columns}
          keyOf={(one) => one.id}
          empty={t('notifications.noDelivery')}
          sortWord="by"
        />
        {past.hasNextPage && (
          <Button variant="default" onClick={() => past.fetchNextPage()} loading={past.isFetchingNextPage}>
            {t('notifications.older')}
          </Button>
        )}
      </div>
    </Panel>
  )
}

function useColumns(): Column<Delivery>[] {
  const { t, said, time, fullTime } = useWords()
  return useMemo(
    () => [
      {
        id: 'time',
        header: t('notifications.time'),
        width: 120,
        cell: (one) => <time title={fullTime(one.created)}>{time(one.created)}</time>,
      },
      {
        id: 'state',
        header: t('word.state'),
        width: 150,
        value: (one) => Object.keys(STATES).indexOf(one.state),
        cell: (one) => (
          <Health condition={STATES[one.state] ?? 'stopped'}>{t(`notifications.state_${one.state}`)}</Health>
        ),
      },
      {
        id: 'contact',
        header: t('notifications.contact'),
        width: '16%',
        from: 600,
        value: (one) => one.contact,
        cell: (one) => one.contact,
      },
      {
        id: 'subject',
        header: t('notifications.message'),
        cell: (one) => <span title={one.subject}>{one.subject || one.group}</span>,
      },
      {
        id: 'answer',
        header: t('notifications.answer'),
        width: '28%',
        from: 900,
        cell: (one) => {
          const next =
            one.state === 'waiting' && one.next && t('notifications.next', { time: time(one.next) })
          const text = [said(one.answer), next].filter(Boolean).join(' · ')
          return <span title={text}>{text}</span>
        },
      },
    ],
    [t, said, time, fullTime],
  )
}
