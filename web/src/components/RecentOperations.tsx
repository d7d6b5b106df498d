import { useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Operations } from '../generated/hasys/v1/api_pb'
import { type Operation, OperationSpec_Type as Type } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import type { Cluster } from '../state/snapshot'
import classes from './EventList.module.css'
import { HealthIcon } from './Health'
import { Panel } from './Panel'

const MAX_OPERATIONS = 8
const CONDITIONS: Record<string, Condition> = { Succeeded: 'well', Failed: 'failed', Running: 'moving' }

/** List recent operations with their actor, reason and result. `group` restricts the list to one group. */
export function RecentOperations({
  cluster,
  group = '',
  unreachable,
}: {
  cluster: Cluster
  group?: string
  unreachable: boolean
}) {
  const { t, translateActor, translateLabel, time, fullTime } = useI18n()
  const latest = cluster.events.findLast((event) => event.reason.startsWith('Operation'))?.metadata?.name
  const operations = useQuery({
    queryKey: ['requests', cluster.id, group, latest],
    queryFn: () => rpc(Operations.method.list, { group, limit: 50 }, cluster.id),
    enabled: !unreachable,
    placeholderData: (previous) => previous,
    retry: false,
  }).data?.operations
  const visible = (operations ?? [])
    .filter((operation) => operation.spec?.type !== Type.Fence && !operation.spec?.internal)
    .sort((a, b) => getCreationTime(b) - getCreationTime(a))
    .slice(0, MAX_OPERATIONS)
  return (
    <Panel title={t('operations.title')} flush>
      {!visible.length && <p className={`quiet small ${classes.none}`}>{t('operations.none')}</p>}
      <ol className={classes.all}>
        {visible.map(({ metadata, spec, status }) => (
          <li key={metadata?.name}>
            <HealthIcon condition={CONDITIONS[status?.state ?? ''] ?? 'stopped'} size={16} />
            <time title={fullTime(metadata?.created)}>{time(metadata?.created)}</time>
            <span>
              <b>{translateActor(spec?.actor)}</b>{' '}
              {[t(`operations.${Type[spec?.type ?? 0]}`), spec?.group, spec?.node, spec?.step]
                .filter(Boolean)
                .join(' · ')}
              {spec?.reason && ` (${spec.reason})`}{' '}
              <span className={status?.state === 'Failed' ? 'warn' : 'quiet'}>
                {[translateLabel(status?.state ?? ''), status?.message].filter(Boolean).join(': ')}
              </span>
            </span>
          </li>
        ))}
      </ol>
    </Panel>
  )
}

function getCreationTime({ metadata }: Operation): number {
  return Number(metadata?.created?.seconds ?? 0)
}
