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
import { ask } from '../../api/client'
import {
  type Contact,
  type Hours,
  HoursSchema,
  Notifications,
  type Rule,
  RuleSchema,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { usePicture } from '../../state/liveStore'
import { sentence } from './describeRule'
import { SETTINGS, useSaving } from './useSave'

const GRADES = ['Critical', 'Warning', 'Normal']
const DAYS = [1, 2, 3, 4, 5, 6, 7]

interface RuleFormProps {
  known: Rule
  contacts: Contact[]
  close: () => void
}

/** The sentence below the fields says what they mean together. */
export function RuleForm({ known, contacts, close }: RuleFormProps) {
  const { t, said } = useWords()
  const { clusters } = usePicture()
  const [rule, setRule] = useState(known)
  const { run, busy, trouble } = useSaving(SETTINGS)
  const set = (change: Partial<Rule>) => setRule(create(RuleSchema, { ...rule, ...change }))
  const hours = rule.hours ?? create(HoursSchema)
  const setHours = (change: Partial<Hours>) => set({ hours: { ...hours, ...change } })
  const save = async (event: FormEvent) => {
    event.preventDefault()
    if (await run(() => ask(Notifications.method.putRule, rule))) close()
  }
  const shown = [...clusters.values()].filter(
    (one) => !rule.clusters.length || rule.clusters.includes(one.id),
  )
  const news = shown.flatMap((one) => [...one.groups.values()])
  const groups = [...new Set([...news.map((one) => one.view?.name ?? ''), ...rule.groups])].sort()
  const labels = news.flatMap((one) => Object.entries(one.labels).map(([key, value]) => `${key}=${value}`))
  const zone = contacts.find((one) => rule.contacts.includes(one.id))?.timeZone ?? ''
  return (
    <form onSubmit={save} className="stack">
      <MultiSelect
        label={t('notifications.who')}
        data={contacts
          .filter((one) => one.way.case !== 'heartbeat')
          .map((one) => ({ value: one.id, label: one.name }))}
        value={rule.contacts}
        onChange={(value) => set({ contacts: value })}
        data-autofocus
      />
      <Select
        label={t('notifications.what')}
        data={GRADES.map((grade) => ({ value: grade, label: t(`notifications.from${grade}`) }))}
        value={rule.grade}
        onChange={(grade) => grade && set({ grade })}
        allowDeselect={false}
      />
      {clusters.size > 1 && (
        <MultiSelect
          label={t('notifications.inClusters')}
          placeholder={rule.clusters.length ? '' : t('word.all')}
          data={[...clusters.values()].map((one) => ({ value: one.id, label: one.name }))}
          value={rule.clusters}
          onChange={(value) => set({ clusters: value })}
        />
      )}
      <MultiSelect
        label={t('notifications.inGroups')}
        placeholder={rule.groups.length ? '' : t('word.all')}
        data={groups.filter(Boolean)}
        value={rule.groups}
        onChange={(value) => set({ groups: value })}
        searchable
      />
      {labels.length + rule.labels.length > 0 && (
        <MultiSelect
          label={t('notifications.inBusiness')}
          data={[...new Set([...labels, ...rule.labels])].sort()}
          value={rule.labels}
          onChange={(value) => set({ labels: value })}
          searchable
        />
      )}
      <Checkbox
        label={t('notifications.onlyAt')}
        description={t('notifications.onlyAtHint')}
        checked={rule.hours !== undefined}
        onChange={(event) =>
          set({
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
        onChange={(event) => set({ off: event.currentTarget.checked })}
      />
      {rule.contacts.length > 0 && (
        <Alert color="sea" p="xs">
          {sentence(rule, contacts, (id) => clusters.get(id)?.name ?? id, t)}
        </Alert>
      )}
      {trouble && (
        <Alert color="red" role="alert">
          {said(trouble)}
        </Alert>
      )}
      <Button type="submit" loading={busy} disabled={!rule.contacts.length}>
        {t('notifications.save')}
      </Button>
    </form>
  )
}
