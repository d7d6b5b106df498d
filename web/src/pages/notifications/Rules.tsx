import { create } from '@bufbuild/protobuf'
import { Alert, Button, Modal } from '@mantine/core'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import {
  type Contact,
  Notifications,
  type Rule,
  RuleSchema,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useSnapshot } from '../../state/liveStore'
import { describeRule } from './describeRule'
import { RuleForm } from './RuleForm'
import { SettingRow } from './SettingRow'
import { SETTINGS_KEY, useSave } from './useSave'

export function Rules({ rules, contacts }: { rules: Rule[]; contacts: Contact[] }) {
  const { t } = useI18n()
  const { clusters } = useSnapshot()
  const [edited, setEdited] = useState<Rule>()
  const { run, errorMessage } = useSave(SETTINGS_KEY)
  const notifiedIds = new Set(rules.filter((rule) => !rule.off).flatMap((rule) => rule.contacts))
  const unusedContacts = contacts.filter(
    (contact) => !notifiedIds.has(contact.id) && contact.way.case !== 'heartbeat' && !contact.off,
  )
  return (
    <Panel
      title={t('notifications.rules')}
      aside={
        <Button
          size="compact-sm"
          variant="light"
          disabled={!contacts.length}
          onClick={() => setEdited(create(RuleSchema, { grade: 'Critical' }))}
        >
          {t('notifications.add')}
        </Button>
      }
    >
      {errorMessage && <Alert color="red">{errorMessage}</Alert>}
      {unusedContacts.length > 0 && (
        <Alert color="yellow" p="xs">
          {t('notifications.unusedContacts', {
            names: unusedContacts.map((contact) => contact.name).join(', '),
          })}
        </Alert>
      )}
      <ul>
        {rules.map((rule) => {
          const text = describeRule(rule, contacts, (id) => clusters.get(id)?.name ?? id, t)
          return (
            <SettingRow
              key={rule.id}
              name={text}
              disabled={rule.off}
              onEdit={() => setEdited(rule)}
              onRemove={() => run(() => rpc(Notifications.method.deleteRule, { id: rule.id }))}
            >
              {text} {rule.off && <Health condition="stopped">{t('notifications.off')}</Health>}
            </SettingRow>
          )
        })}
      </ul>
      <Modal
        opened={edited !== undefined}
        onClose={() => setEdited(undefined)}
        closeButtonProps={{ 'aria-label': t('action.close') }}
        styles={{ title: { fontWeight: 650 } }}
        title={t('notifications.rule')}
      >
        {edited && <RuleForm initial={edited} contacts={contacts} onClose={() => setEdited(undefined)} />}
      </Modal>
    </Panel>
  )
}
