import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { Alert, Button, Select, SimpleGrid, TextInput } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { type FormEvent, useState } from 'react'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import { Notifications, type SilenceEntry } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { getManagerTime, useSnapshot } from '../../state/liveStore'
import { useUrlParam } from '../../state/url'
import { useVisitor } from '../../state/visitor'
import { SettingRow } from './SettingRow'
import { SILENCES_KEY, useSave } from './useSave'

const HOUR = 3_600_000
const HOURS = [1, 4, 8, 24, 72, 168]
const OPERATOR_ROLES = ['', 'Operator', 'Editor', 'Administrator']

/**
 * Manage silences, which suppress notifications for a time, for example during maintenance.
 * `?silence=CLUSTER/GROUP` opens the form for a group.
 */
export function Silences() {
  const { t, time } = useI18n()
  const { clusters } = useSnapshot()
  const [formScope, setFormScope] = useUrlParam('silence')
  const { run, errorMessage } = useSave(SILENCES_KEY)
  const { data, error } = useQuery({
    queryKey: SILENCES_KEY,
    queryFn: () => rpc(Notifications.method.silences, {}),
    refetchInterval: 30_000,
  })
  const describeScope = (entry: SilenceEntry) => {
    const cluster = clusters.get(entry.cluster)?.name ?? entry.cluster
    if (entry.group) return `${entry.group} (${cluster})`
    return entry.cluster ? t('notifications.clusters', { clusters: cluster }) : t('notifications.everywhere')
  }
  const failure = errorMessage || error?.message
  return (
    <Panel
      title={t('notifications.silences')}
      aside={
        <Button size="compact-sm" variant="light" onClick={() => setFormScope(formScope ? '' : '/')}>
          {t('notifications.add')}
        </Button>
      }
    >
      {failure && <Alert color="red">{failure}</Alert>}
      {formScope && <SilenceForm initialScope={formScope} onClose={() => setFormScope('')} />}
      {data?.silences.length ? (
        <ul>
          {data.silences.map((entry) => (
            <SettingRow
              key={entry.id}
              name={describeScope(entry)}
              onRemove={() => run(() => rpc(Notifications.method.endSilence, { id: entry.id }))}
            >
              <span className="name">{describeScope(entry)}</span>{' '}
              {t('notifications.until', { time: time(entry.until), person: entry.person })}
              {entry.reason && <span className="quiet"> · {entry.reason}</span>}
            </SettingRow>
          ))}
        </ul>
      ) : (
        <p className="quiet small">{t('notifications.noSilence')}</p>
      )}
    </Panel>
  )
}

function SilenceForm({ initialScope, onClose }: { initialScope: string; onClose: () => void }) {
  const { t, duration } = useI18n()
  const { clusters } = useSnapshot()
  const { administrator } = useVisitor()
  const [scope, setScope] = useState(initialScope === '/' ? '' : initialScope)
  const [hours, setHours] = useState('4')
  const [reason, setReason] = useState('')
  const { run, busy, errorMessage } = useSave(SILENCES_KEY)
  const groups = [...clusters.values()].flatMap((cluster) =>
    [...cluster.groups.values()]
      .filter((group) => administrator || OPERATOR_ROLES.includes(group.view?.role ?? ''))
      .map((group) => ({
        value: `${cluster.id}/${group.view?.name}`,
        label: `${group.view?.name} (${cluster.name})`,
      })),
  )
  const clusterScopes = [...clusters.values()].map((cluster) => ({
    value: `${cluster.id}/`,
    label: t('notifications.clusters', { clusters: cluster.name }),
  }))
  const scopes = administrator
    ? [{ value: '/', label: t('notifications.everywhere') }, ...clusterScopes, ...groups]
    : groups
  const save = async (event: FormEvent) => {
    event.preventDefault()
    const [cluster = '', group = ''] = scope.split('/')
    const until = timestampFromMs(getManagerTime() + Number(hours) * HOUR)
    if (await run(() => rpc(Notifications.method.silence, { cluster, group, until, reason }))) onClose()
  }
  return (
    <form onSubmit={save} className="stack">
      <SimpleGrid cols={{ base: 1, sm: 3 }}>
        <Select
          label={t('notifications.where')}
          data={scopes}
          value={scopes.some((option) => option.value === scope) ? scope : null}
          onChange={(value) => value && setScope(value)}
          allowDeselect={false}
          searchable
        />
        <Select
          label={t('notifications.for')}
          data={HOURS.map((count) => ({ value: String(count), label: duration(count * HOUR) }))}
          value={hours}
          onChange={(value) => value && setHours(value)}
          allowDeselect={false}
        />
        <TextInput
          label={t('notifications.reason')}
          value={reason}
          onChange={(event) => setReason(event.currentTarget.value)}
          maxLength={200}
        />
      </SimpleGrid>
      <p className="quiet small">{t('notifications.silenceHint')}</p>
      {errorMessage && (
        <Alert color="red" role="alert">
          {errorMessage}
        </Alert>
      )}
      <div className="row">
        <Button type="submit" loading={busy} disabled={!scopes.some((option) => option.value === scope)}>
          {t('notifications.silence')}
        </Button>
        <Button variant="default" onClick={onClose}>
          {t('notifications.cancel')}
        </Button>
      </div>
    </form>
  )
}
