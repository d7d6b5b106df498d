import { useQuery } from '@tanstack/react-query'
import { ask } from '../api/client'
import { Operations } from '../generated/hasys/v1/api_pb'
import { type Operation, OperationSpec_Type as Type } from '../generated/hasys/v1/objects_pb'
import { useWords } from '../i18n/format'
import type { Condition } from '../state/health'
import type { Cluster } from '../state/snapshot'
import classes from './EventList.module.css'
import { HealthIcon } from './Health'
import { Panel } from './Panel'

const MOST = 8
const CONDITIONS: Record<string, Condition> = { Succeeded: 'well', Failed: 'failed', Running: 'moving' }

/** Who asked for what lately, why, and how it ended. `group`: about that one alone. */
export function Requests({
  cluster,
  group = '',
  silent,
}: {
  cluster: Cluster
  group?: string
  silent: boolean
}) {
  const { t, said, time, fullTime } = useWords()
  const latest = cluster.events.findLast((event) => event.reason.startsWith('Operation'))?.metadata?.name
  const all = useQuery({
    queryKey: ['requests', cluster.id, group, latest],
    queryFn: () => ask(Operations.method.list, { group, limit: 50 }, cluster.id),
    enabled: !silent,
    placeholderData: (before) => before,
    retry: false,
  }).data?.operations
  const shown = (all ?? [])
    .filter((one) => one.spec?.type !== Type.Fence)
    .sort((a, b) => begun(b) - begun(a))
    .slice(0, MOST)
  return (
    <Panel title={t('requests.title')} flush>
      {!shown.length && <p className={`quiet small ${classes.none}`}>{t('requests.none')}</p>}
      <ol className={classes.all}>
        {shown.map(({ metadata, spec, status }) => (
          <li key={metadata?.name}>
            <HealthIcon condition={CONDITIONS[status?.state ?? ''] ?? 'stopped'} size={16} />
            <time title={fullTime(metadata?.created)}>{time(metadata?.created)}</time>
            <span>
              <b>{spec?.actor}</b>{' '}
              {[t(`requests.${Type[spec?.type ?? 0]}`), spec?.group, spec?.node, spec?.step]
                .filter(Boolean)
                .join(' · ')}
              {spec?.reason && ` (${spec.reason})`}{' '}
              <span className={status?.state === 'Failed' ? 'warn' : 'quiet'}>
                {[said(status?.state ?? ''), said(status?.message ?? '')].filter(Boolean).join(': ')}
              </span>
            </span>
          </li>
        ))}
      </ol>
    </Panel>
  )
}

function begun({ metadata }: Operation): number {
  return Number(metadata?.created?.seconds ?? 0)
}
