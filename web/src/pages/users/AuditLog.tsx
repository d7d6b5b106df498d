import { Alert, Button } from '@mantine/core'
import { useInfiniteQuery } from '@tanstack/react-query'
import { ask } from '../../api/client'
import { Panel } from '../../components/Panel'
import { People } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import classes from '../notifications/SettingRow.module.css'
import { LOG } from './queryKeys'

/** Who changed what in the manager. Changes in a cluster stand in its own history. */
export function Log() {
  const { t, said, time, fullTime } = useWords()
  const log = useInfiniteQuery({
    queryKey: LOG,
    queryFn: ({ pageParam }) => ask(People.method.log, { before: pageParam }),
    initialPageParam: '',
    getNextPageParam: (last) => last.before || undefined,
  })
  const deeds = log.data?.pages.flatMap((page) => page.deeds) ?? []
  return (
    <Panel title={t('people.log')}>
      {log.error && <Alert color="red">{said(log.error.message)}</Alert>}
      <ol>
        {deeds.map((deed) => (
          <li key={deed.id} className={classes.line}>
            <span className="quiet" title={fullTime(deed.time)} style={{ minWidth: 92 }}>
              {time(deed.time)}
            </span>
            <span className={classes.text}>
              <b>{deed.person}</b> {said(deed.what)}
            </span>
            <span className="quiet small">{deed.address}</span>
          </li>
        ))}
      </ol>
      {log.hasNextPage && (
        <Button
          size="compact-sm"
          variant="default"
          loading={log.isFetching}
          onClick={() => log.fetchNextPage()}
        >
          {t('people.older')}
        </Button>
      )}
    </Panel>
  )
}
