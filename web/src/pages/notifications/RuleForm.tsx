import { create } from '@bufbuild/protobuf'
import {
  Alert,
  Button,
  Checkbox,
  Chip,
  Group,
  MultiSelect,
  Select,
  SimpleGrid,
  TextInput,
} from '@mantine/core'
import { type FormEvent, useState } from 'react'
import { rpc } from '../../api/client'
import {
  type Contact,
  type Hours,
  HoursSchema,
  Notifications,
  type Rule,
  RuleSchema,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useSnapshot } from '../../state/liveStore'
import { describeRule } from './describeRule'
import { SETTINGS_KEY, useSave } from './useSave'

const SEVERITIES = ['Critical', 'Warning', 'Normal']
const DAYS = [1, 2, 3, 4, 5, 6, 7]

interface RuleFormProps {
  initial: Rule
  contacts: Contact[]
  onClose: () => void
}

/** Edit a notification rule. A sentence below the fields summarizes their combined effect. */
export function RuleForm({ initial, contacts, onClose }: RuleFormProps) {
  const { t } = useI18n()
  const { clusters } = useSnapshot()
  const [rule, setRule] = useState(initial)
  const { run, busy, errorMessage } = useSave(SETTINGS_KEY)
  const update = (change: Partial<Rule>) => setRule(create(RuleSchema, { ...rule, ...change }))
  const hours = rule.hours ?? create(HoursSchema)
  const setHours = (change: Partial<Hours>) => update({ hours: { ...hours, ...change } })
  const save = async (event: FormEvent) => {
    event.preventDefault()
    if (await run(() => rpc(Notifications.method.putRule, rule))) onClose()
  }
  const selectedClusters = [...clusters.values()].filter(
    (cluster) => !rule.clusters.length || rule.clusters.includes(cluster.id),
  )
  const groupDetails = selectedClusters.flatMap((cluster) => [...cluster.groups.values()])
  const groups = [...new Set([...groupDetails.map((group) => group.view?.name ?? ''), ...rule.groups])].sort()
  const labels = groupDetails.flatMap((group) =>
    Object.entries(group.labels).map(([key, value]) => `${key}=${value}`),
  )
  const zone = contacts.find((contact) => rule.contacts.includes(contact.id))?.timeZone ?? ''
  return (
    <form onSubmit={save} className="stack">
      <MultiSelect
        label={t('notifications.who')}
        data={contacts
          .filter((contact) => contact.way.case !== 'heartbeat')
          .map((contact) => ({ value: contact.id, label: contact.name }))}
        value={rule.contacts}
        onChange={(value) => update({ contacts: value })}
        data-autofocus
      />
      <Select
        label={t('notifications.what')}
        data={SEVERITIES.map((severity) => ({ value: severity, label: t(`notifications.from${severity}`) }))}
        value={rule.grade}
        onChange={(severity) => severity && update({ grade: severity })}
        allowDeselect={false}
      />
      {clusters.size > 1 && (
        <MultiSelect
          label={t('notifications.inClusters')}
          placeholder={rule.clusters.length ? '' : t('common.all')}
          data={[...clusters.values()].map((cluster) => ({ value: cluster.id, label: cluster.name }))}
          value={rule.clusters}
          onChange={(value) => update({ clusters: value })}
        />
      )}
      <MultiSelect
        label={t('notifications.inGroups')}
        placeholder={rule.groups.length ? '' : t('common.all')}
        data={groups.filter(Boolean)}
        value={rule.groups}
        onChange={(value) => update({ groups: value })}
        searchable
      />
      {labels.length + rule.labels.length > 0 && (
        <MultiSelect
          label={t('notifications.inBusiness')}
          data={[...new Set([...labels, ...rule.labels])].sort()}
          value={rule.labels}
          onChange={(value) => update({ labels: value })}
          searchable
        />
      )}
      <Checkbox
        label={t('notifications.onlyAt')}
        description={t('notifications.onlyAtHint')}
        checked={rule.hours !== undefined}
        onChange={(event) =>
          update({
            hours: event.currentTarget.checked
              ? create(HoursSchema, { begin: '08:00', end: '20:00', timeZone: zone })
              : undefined,
          })
        }
      />
      {rule.hours && (
        <>
          <Chip.Group
            multiple
            value={rule.hours.days.map(String)}
            onChange={(days) => setHours({ days: days.map(Number).sort() })}
          >
            <Group gap={4}>
              {DAYS.map((day) => (
                <Chip key={day} value={String(day)} size="xs">
                  {t(`notifications.day${day}`)}
                </Chip>
              ))}
            </Group>
          </Chip.Group>
          <SimpleGrid cols={3}>
            <TextInput
              label={t('notifications.begin')}
              type="time"
              value={rule.hours.begin}
              onChange={(event) => setHours({ begin: event.currentTarget.value })}
            />
            <TextInput
              label={t('notifications.end')}
              type="time"
              value={rule.hours.end}
              onChange={(event) => setHours({ end: event.currentTarget.value })}
            />
            <TextInput
              label={t('notifications.zone')}
              value={rule.hours.timeZone}
              onChange={(event) => setHours({ timeZone: event.currentTarget.value.trim() })}
            />
          </SimpleGrid>
        </>
      )}
      <Checkbox
        label={t('notifications.switchedOff')}
        checked={rule.off}
        onChange={(event) => update({ off: event.currentTarget.checked })}
      />
      {rule.contacts.length > 0 && (
        <Alert color="sea" p="xs">
          {describeRule(rule, contacts, (id) => clusters.get(id)?.name ?? id, t)}
        </Alert>
      )}
      {errorMessage && (
        <Alert color="red" role="alert">
          {errorMessage}
        </Alert>
      )}
      <Button type="submit" loading={busy} disabled={!rule.contacts.length}>
        {t('notifications.save')}
      </Button>
    </form>
  )
}
