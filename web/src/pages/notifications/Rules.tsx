import { create } from '@bufbuild/protobuf'
import { Alert, Button, Modal } from '@mantine/core'
import { useState } from 'react'
import { ask } from '../../api/client'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import {
  type Contact,
  Notifications,
  type Rule,
  RuleSchema,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { usePicture } from '../../state/liveStore'
import { sentence } from './describeRule'
import { RuleForm } from './RuleForm'
import { Line } from './SettingRow'
import { SETTINGS, useSaving } from './useSave'

export function Rules({ rules, contacts }: { rules: Rule[]; contacts: Contact[] }) {
  const { t, said } = useWords()
  const { clusters } = usePicture()
  const [edited, setEdited] = useState<Rule>()
  const { run, trouble } = useSaving(SETTINGS)
  const told = new Set(rules.filter((rule) => !rule.off).flatMap((rule) => rule.contacts))
  const untold = contacts.filter((one) => !told.has(one.id) && one.way.case !== 'heartbeat' && !one.off)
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
      {trouble && <Alert color="red">{said(trouble)}</Alert>}
      {untold.length > 0 && (
        <Alert color="yellow" p="xs">
          {t('notifications.untold', { names: untold.map((one) => one.name).join(', ') })}
        </Alert>
      )}
      <ul>
        {rules.map((rule) => {
          const text = sentence(rule, contacts, (id) => clusters.get(id)?.name ?? id, t)
          return (
            <Line
              key={rule.id}
              name={text}
              off={rule.off}
              edit={() => setEdited(rule)}
              remove={() => run(() => ask(Notifications.method.deleteRule, { id: rule.id }))}
            >
              {text} {rule.off && <Health condition="stopped">{t('notifications.off')}</Health>}
            </Line>
          )
        })}
      </ul>
      <Modal
        opened={edited !== undefined}
        onClose={() => setEdited(undefined)}
        closeButtonProps={{ 'aria-label': t('offer.close') }}
        styles={{ title: { fontWeight: 650 } }}
        title={t('notifications.rule')}
      >
        {edited && <RuleForm known={edited} contacts={contacts} close={() => setEdited(undefined)} />}
      </Modal>
    </Panel>
  )
}
