// The UI for running an operation: preview, confirmation, live progress and a prominent result.
import { Button, Menu, Modal } from '@mantine/core'
import IconDots from '@tabler/icons-react/icons/IconDots'
import { useState } from 'react'
import { useI18n } from '../i18n/format'
import { type Action, PRIMARY_ACTIONS } from '../state/actions'
import type { UserPermissions } from '../state/permissions'
import type { Cluster } from '../state/snapshot'
import { ActionForm } from './ActionForm'
import { OperationProgress } from './OperationProgress'

interface ActionMenuProps {
  cluster: Cluster
  actions: Action[]
  permissions: UserPermissions
}

/**
 * Render a button for the most likely action and a menu with the others. Forced actions have their own
 * section.
 */
export function ActionMenu({ cluster, actions, permissions }: ActionMenuProps) {
  const { t } = useI18n()
  const [openAction, setOpenAction] = useState<Action>()
  const permitted = actions.filter((action) => permissions.operate && !action.adminOnly)
  const adminActions = actions.filter((action) => permissions.operate && action.adminOnly)
  const primary = permitted[0] && PRIMARY_ACTIONS.includes(permitted[0].name) ? permitted[0] : undefined
  const secondary = permitted.filter((action) => action !== primary)
  return (
    <div className="row">
      {primary && <Button onClick={() => setOpenAction(primary)}>{t(`action.${primary.name}`)}</Button>}
      {secondary.length + adminActions.length > 0 && (
        <Menu position="bottom-end" width={260}>
          <Menu.Target>
            <Button variant="default" leftSection={<IconDots size={18} />}>
              {t('action.more')}
            </Button>
          </Menu.Target>
          <Menu.Dropdown>
            {secondary.map((action) => (
              <Menu.Item key={action.name} onClick={() => setOpenAction(action)}>
                {t(`action.${action.name}`)}
              </Menu.Item>
            ))}
            {adminActions.length > 0 && <Menu.Label>{t('action.emergency')}</Menu.Label>}
            {adminActions.map((action) => (
              <Menu.Item
                key={`${action.name} ${action.spec.node}`}
                c="var(--bad)"
                onClick={() => setOpenAction(action)}
              >
                {t(`action.${action.name}`)}
                {action.name === 'confirm' && `: ${action.spec.node}`}
              </Menu.Item>
            ))}
          </Menu.Dropdown>
        </Menu>
      )}
      {openAction && (
        <ActionDialog
          cluster={cluster}
          action={openAction}
          allowed={openAction.adminOnly ? permissions.administer : permissions.operate}
          onClose={() => setOpenAction(undefined)}
        />
      )}
    </div>
  )
}

/** Show the confirmation form, and then the progress of the operation. */
export function ActionDialog({
  cluster,
  action,
  allowed,
  onClose,
}: {
  cluster: Cluster
  action: Action
  allowed: boolean
  onClose: () => void
}) {
  const { t } = useI18n()
  const [operation, setOperation] = useState('')
  const [lastEventName] = useState(() => cluster.events.at(-1)?.metadata?.name ?? '')
  return (
    <Modal
      opened
      onClose={onClose}
      title={t(`action.${action.name}`)}
      size="lg"
      closeButtonProps={{ 'aria-label': t('action.close') }}
      closeOnClickOutside={false}
      styles={{ title: { fontWeight: 650, fontSize: '1.125rem' } }}
    >
      {operation ? (
        <OperationProgress
          cluster={cluster}
          action={action}
          operation={operation}
          afterEvent={lastEventName}
          onClose={onClose}
        />
      ) : (
        <ActionForm
          cluster={cluster}
          action={action}
          allowed={allowed}
          onStarted={setOperation}
          onClose={onClose}
        />
      )}
    </Modal>
  )
}
