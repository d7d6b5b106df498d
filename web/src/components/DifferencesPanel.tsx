import { Button, TextInput } from '@mantine/core'
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query'
import { lazy, Suspense, useState } from 'react'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { Differences, type DifferenceView, type GroupView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { usePermissions } from '../state/permissions'
import type { Cluster } from '../state/snapshot'
import { addPartsPath } from '../state/url'
import classes from './DifferencesPanel.module.css'
import { Health } from './Health'
import { Panel } from './Panel'

const FixDifferences = lazy(() => import('./FixDifferences'))

const REFRESH_MILLISECONDS = 10_000
/** For each kind of difference that names something outside the group, the field of the form that adds it. */
const PART_FIELDS: Record<string, string> = { data: 'path', service: 'unit', 'unprotected-job': 'unit' }

interface DifferencesPanelProps {
  cluster: Cluster
  view: GroupView
  /** True if the user may accept differences. */
  allowed: boolean
}

/** Show how the other nodes of a group differ from its Active, and let an operator fix or accept a difference. */
export function DifferencesPanel({ cluster, view, allowed }: DifferencesPanelProps) {
  const { t } = useI18n()
  // The status arrives at once, so a change in it refreshes the list before the next interval.
  const queryKey = [
    'differences',
    cluster.id,
    view.name,
    view.active,
    view.differences,
    view.notableDifferences,
  ]
  const { data, error } = useQuery({
    queryKey,
    queryFn: () => rpc(Differences.method.get, { group: view.name }, cluster.id),
    refetchInterval: REFRESH_MILLISECONDS,
    placeholderData: (previous) => (previous?.group === view.name ? previous : undefined),
    retry: false,
  })
  const [isFixing, setFixing] = useState(false)
  // A task needs a role in the whole cluster.
  const { operate } = usePermissions(cluster.id)
  const canFix = operate && Boolean(view.active && data?.differences.some(isFixable))
  if (!error && !data?.compared && !data?.differences.length) return null
  return (
    <Panel title={t('differences.title')} flush>
      <ul className={classes.list}>
        {error && <li className="quiet">{error.message}</li>}
        {data?.differences.map((item) => (
          <DifferenceRow
            key={`${item.node} ${item.key}`}
            cluster={cluster.id}
            group={view.name}
            item={item}
            allowed={allowed}
          />
        ))}
        {data && data.omitted > 0 && <li>{t('differences.omitted', { number: data.omitted })}</li>}
        {data && data.unreported.length > 0 && (
          <li className="warn">{t('differences.unreported', { nodes: data.unreported.join(', ') })}</li>
        )}
        {data && !data.differences.length && !data.unreported.length && (
          <li>
            <Health condition="well">
              {t('differences.none', { node: data.active, number: data.compared })}
            </Health>
          </li>
        )}
        {canFix && (
          <li>
            <div className={`quiet ${classes.text}`}>{t('differences.fixHint', { node: view.active })}</div>
            <Button size="compact-sm" onClick={() => setFixing(true)}>
              {t('differences.fix')}
            </Button>
          </li>
        )}
      </ul>
      {isFixing && (
        <Suspense>
          <FixDifferences
            cluster={cluster}
            group={view.name}
            active={view.active}
            onClose={() => setFixing(false)}
          />
        </Suspense>
      )}
    </Panel>
  )
}

/** Return whether a difference is resolved on a node, rather than by a change of the group. */
function isFixable({ key, accepted }: DifferenceView): boolean {
  return !accepted && !Object.keys(PART_FIELDS).some((kind) => key.startsWith(`${kind}:`))
}

interface DifferenceRowProps {
  cluster: string
  group: string
  item: DifferenceView
  allowed: boolean
}

function DifferenceRow({ cluster, group, item, allowed }: DifferenceRowProps) {
  const { t, time, translateActor } = useI18n()
  const queryClient = useQueryClient()
  // The fingerprint is kept from the moment of the click, so that a later change is not accepted unseen.
  const [reviewed, setReviewed] = useState('')
  const [reason, setReason] = useState('')
  const mutation = useMutation({
    mutationFn: (revoke: boolean) =>
      rpc(Differences.method.accept, { group, keys: { [item.key]: reviewed }, reason, revoke }, cluster),
    onSettled: () => {
      setReviewed('')
      setReason('')
      return queryClient.invalidateQueries({ queryKey: ['differences', cluster, group] })
    },
  })
  const [kind = '', name = ''] = item.key.split(/:(.*)/s)
  const field = PART_FIELDS[kind]
  const severity = item.accepted ? 'Accepted' : item.severity === 'Breaking' ? 'Breaking' : 'Notable'
  const condition = ({ Accepted: 'well', Breaking: 'failed', Notable: 'degraded' } as const)[severity]
  return (
    <li>
      <div className={classes.text}>
        <Health condition={condition}>{`${item.node}: ${t(`differences.${severity}`)}`}</Health>
        <code>{item.key}</code>
        <p>{item.message}</p>
        {item.acceptance && (
          <p className="quiet">
            {t('differences.acceptedBy', {
              actor: translateActor(item.acceptance.actor),
              when: time(item.acceptance.time),
            })}{' '}
            {item.acceptance.reason}
          </p>
        )}
        {mutation.error && (
          <p className="warn" role="alert">
            {mutation.error.message}
          </p>
        )}
      </div>
      {allowed && reviewed && (
        <form
          className={classes.form}
          onSubmit={(event) => {
            event.preventDefault()
            mutation.mutate(false)
          }}
        >
          <TextInput
            size="xs"
            aria-label={t('action.reason')}
            placeholder={t('action.reason')}
            value={reason}
            maxLength={256}
            onChange={(event) => setReason(event.currentTarget.value)}
          />
          <Button size="compact-sm" type="submit" loading={mutation.isPending}>
            {t('differences.confirm')}
          </Button>
          <Button size="compact-sm" variant="default" onClick={() => setReviewed('')}>
            {t('action.no')}
          </Button>
        </form>
      )}
      {allowed && !reviewed && field && (
        <div className="row">
          <Button component={Link} size="compact-sm" href={addPartsPath(cluster, group, { [field]: name })}>
            {t('protect.addReported')}
          </Button>
          <Button
            component={Link}
            size="compact-sm"
            variant="default"
            href={addPartsPath(cluster, group, { skip: name })}
          >
            {t('protect.ignoreReported')}
          </Button>
        </div>
      )}
      {allowed && !reviewed && (!field || item.accepted) && (
        <Button
          size="compact-sm"
          variant="default"
          loading={mutation.isPending}
          onClick={() => (item.accepted ? mutation.mutate(true) : setReviewed(item.fingerprint))}
        >
          {t(item.accepted ? 'differences.revoke' : 'differences.accept')}
        </Button>
      )}
    </li>
  )
}
