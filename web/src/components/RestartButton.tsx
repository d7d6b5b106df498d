import { Button } from '@mantine/core'
import { useState } from 'react'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { type Action, getProgramRestart } from '../state/actions'
import { usePermissions } from '../state/permissions'
import type { Cluster } from '../state/snapshot'
import { ActionDialog } from './ActionMenu'

/** Offer an operator the restart of one step, if it is a program. */
export function RestartButton({ cluster, view, step }: { cluster: Cluster; view: GroupView; step: string }) {
  const { t } = useI18n()
  const { operate } = usePermissions(cluster.id, view.name)
  // The dialog must outlast the action, which disappears if the restart fails.
  const [open, setOpen] = useState<Action>()
  const action = getProgramRestart(view, step)
  return (
    <>
      {operate && action && (
        <Button variant="default" size="xs" mt="xs" onClick={() => setOpen(action)}>
          {t('action.restartProgram')}
        </Button>
      )}
      {open && (
        <ActionDialog cluster={cluster} action={open} allowed={operate} onClose={() => setOpen(undefined)} />
      )}
    </>
  )
}
