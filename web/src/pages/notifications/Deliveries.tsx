import { Alert, Button } from '@mantine/core'
import { useInfiniteQuery } from '@tanstack/react-query'
import { useMemo } from 'react'
import { rpc } from '../../api/client'
import { Counters } from '../../components/Counters'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import { type Column, Table } from '../../components/Table'
import { type Delivery, Notifications } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import type { Condition } from '../../state/health'
import { useUrlParam } from '../../state/url'
import { DELIVERIES_KEY } from './useSave'

const STATES: Record<string, Condition> = {
  failed: 'failed',
  waiting: 'moving',
  delivered: 'well',
  dropped: 'stopped',
}
const PAGE_SIZE = 200

/**
 * List the delivery status of each notification. An undelivered notification is shown as prominently as a
 * failure.
 */
export function Deliveries() {
  const { t } = useI18n()
  const [state, setState] = useUrlParam('deliveries')
  const history = useInfiniteQuery({
    queryKey: DELIVERIES_KEY,
    queryFn: ({ pageParam }) => rpc(Notifications.method.deliveries, { before: pageParam }),
    initialPageParam: '',
    getNextPageParam: ({ deliveries }) => (deliveries.length < PAGE_SIZE ? undefined : deliveries.at(-1)?.id),
    refetchInterval: 5000,
  })
  const allDeliveries = useMemo(
    () => history.data?.pages.flatMap((page) => page.deliveries) ?? [],
    [history.data],
  )
  const columns = useColumns()
  return (
    <Panel title={t('notifications.deliveries')}>
      <div className="stack">
        {history.error && <Alert color="red">{history.error.message}</Alert>}
        <Counters
          label={t('overview.filter')}
          total={allDeliveries.length}
          counts={Object.entries(STATES).map(([key, condition]) => ({
            key,
            condition,
            count: allDeliveries.filter((delivery) => delivery.state === key).length,
            text: t(`notifications.state_${key}`),
          }))}
          selected={state}
          onSelect={setState}
        />
        <Table
          label={t('notifications.deliveries')}
          rows={allDeliveries.filter((delivery) => !state || delivery.state === state)}
          columns={columns}
          getRowKey={(delivery) => delivery.id}
          empty={t('notifications.noDelivery')}
          sortParam="by"
        />
        {history.hasNextPage && (
          <Button
            variant="default"
            onClick={() => history.fetchNextPage()}
            loading={history.isFetchingNextPage}
          >
            {t('notifications.older')}
          </Button>
        )}
      </div>
    </Panel>
  )
}

function useColumns(): Column<Delivery>[] {
  const { t, time, fullTime } = useI18n()
  return useMemo(
    () => [
      {
        id: 'time',
        header: t('notifications.time'),
        width: 120,
        cell: (delivery) => <time title={fullTime(delivery.created)}>{time(delivery.created)}</time>,
      },
      {
        id: 'state',
        header: t('common.state'),
        width: 150,
        sortValue: (delivery) => Object.keys(STATES).indexOf(delivery.state),
        cell: (delivery) => (
          <Health condition={STATES[delivery.state] ?? 'stopped'}>
            {t(`notifications.state_${delivery.state}`)}
          </Health>
        ),
      },
      {
        id: 'contact',
        header: t('notifications.contact'),
        width: '16%',
        minViewport: 600,
        sortValue: (delivery) => delivery.contact,
        cell: (delivery) => delivery.contact,
      },
      {
        id: 'subject',
        header: t('notifications.message'),
        cell: (delivery) => <span title={delivery.subject}>{delivery.subject || delivery.group}</span>,
      },
      {
        id: 'answer',
        header: t('notifications.response'),
        width: '28%',
        minViewport: 900,
        cell: (delivery) => {
          const next =
            delivery.state === 'waiting' &&
            delivery.next &&
            t('notifications.next', { time: time(delivery.next) })
          const text = [delivery.answer, next].filter(Boolean).join(' · ')
          return <span title={text}>{text}</span>
        },
      },
    ],
    [t, time, fullTime],
  )
}
