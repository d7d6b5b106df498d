import { ActionIcon, Alert, Button, Modal } from '@mantine/core'
import IconPencil from '@tabler/icons-react/icons/IconPencil'
import IconTrash from '@tabler/icons-react/icons/IconTrash'
import { type ReactNode, useState } from 'react'
import NoAccess from '../../components/NoAccess'
import { Panel } from '../../components/Panel'
import type { Person } from '../../generated/hasys/manager/v1/manager_pb'
import type { Access } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import type { Role } from '../../state/access'
import { toGrant } from '../../state/grants'
import { type Cluster, isAccessDenied } from '../../state/snapshot'
import classes from '../notifications/SettingRow.module.css'
import { BusinessGroupForm, DeleteBusinessGroupForm } from './BusinessGroupForm'
import { GrantForm, RevokeForm } from './GrantForm'
import { type ClusterRights, useClusterRights } from './useClusterRights'
import { useGrantText } from './useGrantText'

const INDENT_PX = 20

interface ClusterRolesProps {
  cluster: Cluster
  users: readonly Person[]
}

/** Show and change the roles and the business groups of one cluster. */
export function ClusterRoles({ cluster, users }: ClusterRolesProps) {
  const { t } = useI18n()
  const rights = useClusterRights(cluster, users)
  if (isAccessDenied(cluster) || cluster.outdated)
    return (
      <Panel title={t('roles.title', { cluster: cluster.name })}>
        {cluster.outdated ? t('roles.outdated') : <NoAccess cluster={cluster} />}
      </Panel>
    )
  return (
    <>
      <RolesPanel rights={rights} users={users} />
      <BusinessGroupsPanel rights={rights} />
    </>
  )
}

/** Render the form that grants a role to one user, for use outside the list of roles. */
export function GrantToUser({
  cluster,
  users,
  user,
  onClose,
}: ClusterRolesProps & { user: string; onClose: () => void }) {
  const { t } = useI18n()
  const rights = useClusterRights(cluster, users)
  if (isAccessDenied(cluster)) return <NoAccess cluster={cluster} />
  if (!rights.canChange) return <p>{t('roles.readOnly')}</p>
  return <GrantForm rights={rights} users={users} user={user} onClose={onClose} />
}

function RolesPanel({ rights, users }: { rights: ClusterRights; users: readonly Person[] }) {
  const { t } = useI18n()
  const text = useGrantText(rights)
  const [dialog, setDialog] = useState<{ stored?: Access; revoke?: boolean }>()
  const close = () => setDialog(undefined)
  const { cluster } = rights
  const rows = rights.accesses
    .map((stored) => ({ stored, grant: toGrant(stored), name: text.subject(toGrant(stored)) }))
    .sort((a, b) => a.name.localeCompare(b.name))
  const name = dialog?.stored && text.subject(toGrant(dialog.stored))
  return (
    <Panel
      title={t('roles.title', { cluster: cluster.name })}
      aside={rights.canChange && <AddButton onClick={() => setDialog({})}>{t('roles.grant')}</AddButton>}
    >
      {rights.error && <Alert color="red">{rights.error.message}</Alert>}
      <ul>
        {rows.map(({ stored, grant, name }) => (
          <li key={stored.metadata?.name} className={classes.line}>
            <div className={classes.text}>
              <span className="name">{name}</span>{' '}
              {grant.user && !users.some((user) => user.name === grant.user.normalize('NFC')) && (
                <span className="quiet small">{t('roles.noAccount')}</span>
              )}
              <div>
                {text.role(grant.role)} <span className="quiet">· {text.scope(grant)}</span>
              </div>
            </div>
            {rights.canChange && (
              <RowButtons
                editLabel={t('roles.change', { name })}
                deleteLabel={t('roles.revokeFrom', { name })}
                onEdit={() => setDialog({ stored })}
                onDelete={() => setDialog({ stored, revoke: true })}
              />
            )}
          </li>
        ))}
      </ul>
      {cluster.ceiling && (
        <p className="quiet small">
          {t(cluster.ceiling === 'Administrator' ? 'roles.ceilingAdmin' : 'roles.ceiling', {
            role: text.role(cluster.ceiling as Role),
            command: `hasys manager ceiling ${cluster.manager} admin`,
          })}
        </p>
      )}
      {dialog && (
        <Dialog
          title={t(dialog.revoke ? 'roles.revokeFrom' : name ? 'roles.change' : 'roles.grant', { name })}
          onClose={close}
        >
          {dialog.revoke && dialog.stored ? (
            <RevokeForm rights={rights} stored={dialog.stored} onClose={close} />
          ) : (
            <GrantForm rights={rights} users={users} stored={dialog.stored} onClose={close} />
          )}
        </Dialog>
      )}
    </Panel>
  )
}

function BusinessGroupsPanel({ rights }: { rights: ClusterRights }) {
  const { t } = useI18n()
  const [dialog, setDialog] = useState<{ path: string; remove?: boolean }>()
  const close = () => setDialog(undefined)
  const Form = dialog?.remove ? DeleteBusinessGroupForm : BusinessGroupForm
  // A rename must see all groups and roles that refer to the business group.
  const canChange = rights.seesAllGroups && rights.isLoaded
  return (
    <Panel
      title={t('roles.businessTitle', { cluster: rights.cluster.name })}
      aside={
        canChange && <AddButton onClick={() => setDialog({ path: '' })}>{t('roles.addBusiness')}</AddButton>
      }
    >
      {!rights.businessGroups.length && <p className="quiet small">{t('roles.noBusiness')}</p>}
      <ul>
        {rights.businessGroups.map((path) => (
          <li key={path} className={classes.line}>
            <div className={classes.text} style={{ paddingLeft: (path.split('/').length - 1) * INDENT_PX }}>
              <span className="name">{path.split('/').at(-1)}</span>
              <div className="quiet">
                {rights.groups
                  .filter(({ paths }) => paths.includes(path))
                  .map(({ label }) => label)
                  .join(', ')}
              </div>
            </div>
            {canChange && (
              <RowButtons
                editLabel={t('roles.editBusiness', { name: path })}
                deleteLabel={t('roles.deleteBusinessTask', { name: path })}
                onEdit={() => setDialog({ path })}
                onDelete={() => setDialog({ path, remove: true })}
              />
            )}
          </li>
        ))}
      </ul>
      {dialog && (
        <Dialog
          title={t(
            dialog.remove
              ? 'roles.deleteBusinessTask'
              : dialog.path
                ? 'roles.editBusiness'
                : 'roles.addBusiness',
            { name: dialog.path },
          )}
          onClose={close}
        >
          <Form rights={rights} path={dialog.path} onClose={close} />
        </Dialog>
      )}
    </Panel>
  )
}

function AddButton({ onClick, children }: { onClick: () => void; children: ReactNode }) {
  return (
    <Button size="compact-sm" variant="default" onClick={onClick} style={{ flex: 'none' }}>
      {children}
    </Button>
  )
}

function RowButtons(props: {
  editLabel: string
  deleteLabel: string
  onEdit: () => void
  onDelete: () => void
}) {
  return (
    <div className={classes.buttons}>
      <ActionIcon variant="subtle" color="gray" aria-label={props.editLabel} onClick={props.onEdit}>
        <IconPencil size={18} />
      </ActionIcon>
      <ActionIcon variant="subtle" color="gray" aria-label={props.deleteLabel} onClick={props.onDelete}>
        <IconTrash size={18} />
      </ActionIcon>
    </div>
  )
}

function Dialog({ title, onClose, children }: { title: string; onClose: () => void; children: ReactNode }) {
  const { t } = useI18n()
  return (
    <Modal
      opened
      onClose={onClose}
      title={title}
      size="lg"
      closeButtonProps={{ 'aria-label': t('action.close') }}
    >
      {children}
    </Modal>
  )
}
