import { Alert, Button } from '@mantine/core'
import { useInfiniteQuery } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import { People } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import classes from '../notifications/SettingRow.module.css'
import { AUDIT_LOG_KEY } from './queryKeys'

/** Show the audit log of the manager. Changes to a cluster are recorded in that cluster's own history. */
export function AuditLog() {
  const { t, time, fullTime } = useI18n()
  const log = useInfiniteQuery({
    queryKey: AUDIT_LOG_KEY,
    queryFn: ({ pageParam }) => rpc(People.method.log, { before: pageParam }),
    initialPageParam: '',
    getNextPageParam: (last) => last.before || undefined,
  })
  const entries = log.data?.pages.flatMap((page) => page.deeds) ?? []
  return (
    <Panel title={t('users.log')}>
      {log.error && <Alert color="red">{log.error.message}</Alert>}
      <ol>
        {entries.map((entry) => (
          <li key={entry.id} className={classes.line}>
            <span className="quiet" title={fullTime(entry.time)} style={{ minWidth: 92 }}>
              {time(entry.time)}
            </span>
            <span className={classes.text}>
              <b>{entry.person}</b> {entry.what}
            </span>
            <span className="quiet small">{entry.address}</span>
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
          {t('users.older')}
        </Button>
      )}
    </Panel>
  )
}
