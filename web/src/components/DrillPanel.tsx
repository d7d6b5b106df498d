import { Button } from '@mantine/core'
import { useState } from 'react'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { getGroupActions } from '../state/actions'
import type { UserPermissions } from '../state/permissions'
import type { Cluster } from '../state/snapshot'
import { ActionDialog } from './ActionMenu'
import { DrillSteps } from './DrillSteps'
import { Panel } from './Panel'
import { ProofResults } from './ProofResults'

/** Show whether the last drill could start the group on another node, with a button to run a new drill. */
export function DrillPanel({
  cluster,
  view,
  permissions,
}: {
  cluster: Cluster
  view: GroupView
  permissions: UserPermissions
}) {
  const { t, time, duration } = useI18n()
  const [open, setOpen] = useState(false)
  const action = getGroupActions(view).find((candidate) => candidate.name === 'drill')
  const { drill } = view
  if (!action && !drill && !view.proof) return null
  const age = drill?.dataAge && Number(drill.dataAge.seconds) > 0 ? duration(drill.dataAge) : ''
  return (
    <Panel
      title={t('drill.title')}
      aside={
        action &&
        permissions.operate && (
          <Button size="compact-sm" variant="default" onClick={() => setOpen(true)}>
            {t('drill.now')}
          </Button>
        )
      }
    >
      {view.proof && <ProofResults group={view.name} results={view.proof.results} />}
      {drill ? (
        <p className={drill.trouble ? 'warn' : undefined}>
          {drill.trouble
            ? t('drill.failed', { node: drill.node, when: time(drill.began), why: drill.trouble })
            : t('drill.last', { node: drill.node, when: time(drill.began), took: duration(drill.took) })}
          {!drill.trouble && age && ` ${t('drill.age', { age })}`}
        </p>
      ) : (
        <p>{t('drill.never')}</p>
      )}
      {view.drillOverdue && <p className="warn">{t('drill.overdue')}</p>}
      {drill && <DrillSteps report={drill} />}
      {open && action && (
        <ActionDialog
          cluster={cluster}
          action={action}
          allowed={permissions.operate}
          onClose={() => setOpen(false)}
        />
      )}
    </Panel>
  )
}
