import { ActionIcon, Alert, Menu } from '@mantine/core'
import Dots from '@tabler/icons-react/icons/IconDots'
import { ask } from '../../api/client'
import { Health } from '../../components/Health'
import { People, type Person } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { useVisitor } from '../../state/visitor'
import classes from '../notifications/SettingRow.module.css'
import { useSaving } from '../notifications/useSave'
import { LOG, PEOPLE } from './queryKeys'
import { Standings } from './UserAccess'

/** Somebody, what he may do, and what an administrator can change about his account. */
export function PersonLine({ person, invite }: { person: Person; invite: () => Promise<void> }) {
  const { t, said, time } = useWords()
  const own = useVisitor().name === person.name
  const { run, busy, trouble } = useSaving(PEOPLE, LOG)
  const { name, administrator, locked } = person
  const put = (change: { administrator?: boolean; locked?: boolean }) =>
    run(() => ask(People.method.put, { name, administrator, locked, ...change }))
  return (
    <li className={classes.line} data-off={locked || undefined} style={{ alignItems: 'flex-start' }}>
      <div className={classes.text}>
        <div className="row wrap">
          <span className="name">{name}</span>
          {administrator && <span className="quiet">{t('people.administrator')}</span>}
          {locked && <Health condition="stopped">{t('people.locked')}</Health>}
          {person.invited && !person.seen && <Health condition="alone">{t('people.invited')}</Health>}
          {person.seen && (
            <span className="quiet small">{t('account.seen', { time: time(person.seen) })}</span>
          )}
        </div>
        {person.groups.length > 0 && (
          <div className="quiet small">{t('people.groups', { groups: person.groups.join(', ') })}</div>
        )}
        <Standings person={person} />
        {trouble && (
          <Alert color="red" role="alert" mt="xs" p="xs">
            {said(trouble)}
          </Alert>
        )}
      </div>
      <Menu position="bottom-end">
        <Menu.Target>
          <ActionIcon variant="subtle" color="gray" loading={busy} aria-label={t('people.change', { name })}>
            <Dots size={18} />
          </ActionIcon>
        </Menu.Target>
        <Menu.Dropdown>
          <Menu.Item onClick={() => run(invite)}>{t('people.newLink')}</Menu.Item>
          <Menu.Item onClick={() => put({ administrator: !administrator })}>
            {t(administrator ? 'people.notAdministrator' : 'people.makeAdministrator')}
          </Menu.Item>
          {!own && (
            <>
              <Menu.Item onClick={() => put({ locked: !locked })}>
                {t(locked ? 'people.unlock' : 'people.lock')}
              </Menu.Item>
              <Menu.Item
                color="red"
                onClick={() => {
                  if (window.confirm(t('people.sure', { name })))
                    run(() => ask(People.method.delete, { name }))
                }}
              >
                {t('people.delete')}
              </Menu.Item>
            </>
          )}
        </Menu.Dropdown>
      </Menu>
    </li>
  )
}
