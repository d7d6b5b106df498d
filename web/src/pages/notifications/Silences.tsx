import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { Alert, Button, Select, SimpleGrid, TextInput } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { type FormEvent, useState } from 'react'
import { ask } from '../../api/client'
import { Panel } from '../../components/Panel'
import { Notifications, type SilenceEntry } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { managerTime, usePicture } from '../../state/liveStore'
import { useAddress } from '../../state/url'
import { useVisitor } from '../../state/visitor'
import { Line } from './SettingRow'
import { SILENCES, useSaving } from './useSave'

const HOUR = 3_600_000
const HOURS = [1, 4, 8, 24, 72, 168]
const OPERATORS = ['', 'Operator', 'Editor', 'Administrator']

/** Quiet for a while: during maintenance nobody wants to be told. `?silence=CLUSTER/GROUP` opens the form for a group. */
export function Silences() {
  const { t, said, time } = useWords()
  const { clusters } = usePicture()
  const [wanted, setWanted] = useAddress('silence')
  const { run, trouble } = useSaving(SILENCES)
  const { data, error } = useQuery({
    queryKey: SILENCES,
    queryFn: () => ask(Notifications.method.silences, {}),
    refetchInterval: 30_000,
  })
  const place = (entry: SilenceEntry) => {
    const cluster = clusters.get(entry.cluster)?.name ?? entry.cluster
    if (entry.group) return `${entry.group} (${cluster})`
    return entry.cluster ? t('notifications.clusters', { clusters: cluster }) : t('notifications.everywhere')
  }
  const failed = trouble || error?.message
  return (
    <Panel
      title={t('notifications.silences')}
      aside={
        <Button size="compact-sm" variant="light" onClick={() => setWanted(wanted ? '' : '/')}>
          {t('notifications.add')}
        </Button>
      }
    >
      {failed && <Alert color="red">{said(failed)}</Alert>}
      {wanted && <SilenceForm wanted={wanted} close={() => setWanted('')} />}
      {data?.silences.length ? (
        <ul>
          {data.silences.map((entry) => (
            <Line
              key={entry.id}
              name={place(entry)}
              remove={() => run(() => ask(Notifications.method.endSilence, { id: entry.id }))}
            >
              <span className="name">{place(entry)}</span>{' '}
              {t('notifications.until', { time: time(entry.until), person: entry.person })}
              {entry.reason && <span className="quiet"> · {entry.reason}</span>}
            </Line>
          ))}
        </ul>
      ) : (
        <p className="quiet small">{t('notifications.noSilence')}</p>
      )}
    </Panel>
  )
}

function SilenceForm({ wanted, close }: { wanted: string; close: () => void }) {
  const { t, said, duration } = useWords()
  const { clusters } = usePicture()
  const { administrator } = useVisitor()
  const [place, setPlace] = useState(wanted === '/' ? '' : wanted)
  const [hours, setHours] = useState('4')
  const [reason, setReason] = useState('')
  const { run, busy, trouble } = useSaving(SILENCES)
  const groups = [...clusters.values()].flatMap((cluster) =>
    [...cluster.groups.values()]
      .filter((one) => administrator || OPERATORS.includes(one.view?.role ?? ''))
      .map((one) => ({
        value: `${cluster.id}/${one.view?.name}`,
        label: `${one.view?.name} (${cluster.name})`,
      })),
  )
  const whole = [...clusters.values()].map((one) => ({
    value: `${one.id}/`,
    label: t('notifications.clusters', { clusters: one.name }),
  }))
  const places = administrator
    ? [{ value: '/', label: t('notifications.everywhere') }, ...whole, ...groups]
    : groups
  const save = async (event: FormEvent) => {
    event.preventDefault()
    const [cluster = '', group = ''] = place.split('/')
    const until = timestampFromMs(managerTime() + Number(hours) * HOUR)
    if (await run(() => ask(Notifications.method.silence, { cluster, group, until, reason }))) close()
  }
  return (
    <form onSubmit={save} className="stack">
      <SimpleGrid cols={{ base: 1, sm: 3 }}>
        <Select
          label={t('notifications.where')}
          data={places}
          value={places.some((one) => one.value === place) ? place : null}
          onChange={(value) => value && setPlace(value)}
          allowDeselect={false}
          searchable
        />
        <Select
          label={t('notifications.for')}
          data={HOURS.map((one) => ({ value: String(one), label: duration(one * HOUR) }))}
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
      {trouble && (
        <Alert color="red" role="alert">
          {said(trouble)}
        </Alert>
      )}
      <div className="row">
        <Button type="submit" loading={busy} disabled={!places.some((one) => one.value === place)}>
          {t('notifications.silence')}
        </Button>
        <Button variant="default" onClick={close}>
          {t('notifications.cancel')}
        </Button>
      </div>
    </form>
  )
}
