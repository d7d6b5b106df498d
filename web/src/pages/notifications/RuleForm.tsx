import { create } from '@bufbuild/protobuf'
import {
  Alert,
  Button,
  Checkbox,
  Chip,
  type ComboboxData,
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
import { getReasonOptions } from '../../i18n/reasonOptions'
import { parseBusinessLabel } from '../../state/businessGroups'
import { displayName } from '../../state/displayName'
import { BUSINESS_GROUP_LABEL } from '../../state/health'
import { useSnapshot } from '../../state/liveStore'
import { describeRule } from './describeRule'
import { SETTINGS_KEY, useSave } from './useSave'

const SEVERITIES = ['Critical', 'Warning', 'Normal']
const DAYS = [1, 2, 3, 4, 5, 6, 7]

/** Return the values that exist now, and the selected ones even if they no longer exist. */
function toOptions(existing: Iterable<string>, selected: string[]): string[] {
  return [...new Set([...existing, ...selected])].filter(Boolean).sort()
}

function withAncestors(path: string): string[] {
  return path.split('/').map((_, index, parts) => parts.slice(0, index + 1).join('/'))
}

interface RuleFormProps {
  initial: Rule
  contacts: Contact[]
  onClose: () => void
}

/** Edit a notification rule. A sentence below the fields summarizes their combined effect. */
export function RuleForm({ initial, contacts, onClose }: RuleFormProps) {
  const { t, language } = useI18n()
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
  const displayNames = new Map(
    groupDetails.map(({ view, labels }) => [view?.name ?? '', displayName(view?.name ?? '', labels)]),
  )
  const groups = toOptions(displayNames.keys(), rule.groups).map((value) => ({
    value,
    label: displayNames.get(value) ?? value,
  }))
  const businessGroups = toOptions(
    groupDetails.flatMap((group) =>
      parseBusinessLabel(group.labels[BUSINESS_GROUP_LABEL] ?? '').flatMap(withAncestors),
    ),
    rule.businessGroups,
  )
  const nodes = toOptions(
    selectedClusters.flatMap((cluster) => [...cluster.nodes.keys()]),
    rule.nodes,
  )
  const labels = toOptions(
    groupDetails.flatMap((group) =>
      Object.entries(group.labels)
        .filter(([key]) => !key.startsWith('hasys.'))
        .map(([key, value]) => `${key}=${value}`),
    ),
    rule.labels,
  )
  const reasons = getReasonOptions(language)
  const hasScope = [rule.groups, rule.businessGroups, rule.nodes, rule.labels].some((list) => list.length)
  const renderScope = (field: 'groups' | 'businessGroups' | 'nodes' | 'labels', options: ComboboxData) =>
    options.length > 0 && (
      <MultiSelect
        label={t(`notifications.scope_${field}`)}
        placeholder={hasScope ? '' : t('common.all')}
        data={options}
        value={rule[field]}
        onChange={(value) => update({ [field]: value })}
        searchable
      />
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
      {renderScope('groups', groups)}
      {renderScope('businessGroups', businessGroups)}
      {renderScope('nodes', nodes)}
      {renderScope('labels', labels)}
      <MultiSelect
        label={t('notifications.ignored')}
        description={t('notifications.ignoredHint')}
        data={reasons}
        value={rule.ignoredReasons}
        onChange={(ignoredReasons) => update({ ignoredReasons })}
        searchable
      />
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
