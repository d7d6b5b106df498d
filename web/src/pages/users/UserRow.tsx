import { ActionIcon, Alert, Menu } from '@mantine/core'
import IconDots from '@tabler/icons-react/icons/IconDots'
import { rpc } from '../../api/client'
import { Health } from '../../components/Health'
import { People, type Person, SecondFactor } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useVisitor } from '../../state/visitor'
import classes from '../notifications/SettingRow.module.css'
import { useSave } from '../notifications/useSave'
import { AUDIT_LOG_KEY, USERS_KEY } from './queryKeys'
import { UserAccess } from './UserAccess'

interface UserRowProps {
  user: Person
  onInvite: () => Promise<void>
  /** Opens the form that grants the user a role, in this cluster if one is given. */
  onGrant: (cluster?: string) => void
}

/** Show a user, their roles, and the actions that an administrator can take on the account. */
export function UserRow({ user, onInvite, onGrant }: UserRowProps) {
  const { t, time } = useI18n()
  const isSelf = useVisitor().name === user.name
  const { run, busy, errorMessage } = useSave(USERS_KEY, AUDIT_LOG_KEY)
  const { name, administrator, locked } = user
  const updateUser = (change: { administrator?: boolean; locked?: boolean }) =>
    run(() => rpc(People.method.put, { name, administrator, locked, ...change }))
  const resetSecondFactor = () => {
    if (window.confirm(t('secondFactor.confirmReset', { name })))
      run(() => rpc(SecondFactor.method.reset, { name }).then(() => rpc(People.method.list, {})))
  }
  return (
    <li className={classes.line} data-off={locked || undefined} style={{ alignItems: 'flex-start' }}>
      <div className={classes.text}>
        <div className="row wrap">
          <span className="name">{name}</span>
          {administrator && <span className="quiet">{t('users.administrator')}</span>}
          {user.secondFactor && <Health condition="well">{t('secondFactor.title')}</Health>}
          {locked && <Health condition="stopped">{t('users.locked')}</Health>}
          {user.invited && !user.seen && <Health condition="alone">{t('users.invited')}</Health>}
          {user.seen && <span className="quiet small">{t('account.seen', { time: time(user.seen) })}</span>}
        </div>
        {user.groups.length > 0 && (
          <div className="quiet small">{t('users.groups', { groups: user.groups.join(', ') })}</div>
        )}
        <UserAccess user={user} onGrant={onGrant} />
        {errorMessage && (
          <Alert color="red" role="alert" mt="xs" p="xs">
            {errorMessage}
          </Alert>
        )}
      </div>
      <Menu position="bottom-end">
        <Menu.Target>
          <ActionIcon variant="subtle" color="gray" loading={busy} aria-label={t('users.change', { name })}>
            <IconDots size={18} />
          </ActionIcon>
        </Menu.Target>
        <Menu.Dropdown>
          {user.standings.length > 0 && <Menu.Item onClick={() => onGrant()}>{t('roles.grant')}</Menu.Item>}
          <Menu.Item onClick={() => run(onInvite)}>{t('users.newLink')}</Menu.Item>
          {!isSelf && (
            <>
              <Menu.Item onClick={() => updateUser({ administrator: !administrator })}>
                {t(administrator ? 'users.notAdministrator' : 'users.makeAdministrator')}
              </Menu.Item>
              {user.secondFactor && (
                <Menu.Item onClick={resetSecondFactor}>{t('secondFactor.reset')}</Menu.Item>
              )}
              <Menu.Item onClick={() => updateUser({ locked: !locked })}>
                {t(locked ? 'users.unlock' : 'users.lock')}
              </Menu.Item>
              <Menu.Item
                color="red"
                onClick={() => {
                  if (window.confirm(t('users.confirmDelete', { name })))
                    run(() => rpc(People.method.delete, { name }))
                }}
              >
                {t('users.delete')}
              </Menu.Item>
            </>
          )}
        </Menu.Dropdown>
      </Menu>
    </li>
  )
}
