import { Alert, Loader, Title } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Notifications as NotificationsService } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { useVisitor } from '../state/visitor'
import { Contacts } from './notifications/Contacts'
import { Deliveries } from './notifications/Deliveries'
import { MailServerPanel } from './notifications/MailServerPanel'
import { Notifiers } from './notifications/Notifiers'
import { Rules } from './notifications/Rules'
import { Silences } from './notifications/Silences'
import { SETTINGS_KEY } from './notifications/useSave'

/**
 * Render the notification settings. Silences are available to all operators of a group, and the rest only to
 * administrators.
 */
export default function Notifications() {
  const { t } = useI18n()
  const { administrator } = useVisitor()
  return (
    <div className="stack">
      <Title order={1} size="h3">
        {t('menu.notifications')}
      </Title>
      {administrator ? <NotificationSettings /> : <Silences />}
    </div>
  )
}

function NotificationSettings() {
  const { data, error } = useQuery({
    queryKey: SETTINGS_KEY,
    queryFn: () => rpc(NotificationsService.method.get, {}),
    refetchInterval: 10_000,
  })
  if (!data) return error ? <Alert color="red">{error.message}</Alert> : <Loader m="auto" />
  return (
    <>
      <Contacts contacts={data.contacts} mailServer={data.mailServer} />
      {data.mailServer && <MailServerPanel server={data.mailServer} contacts={data.contacts} />}
      <Rules rules={data.rules} contacts={data.contacts} />
      <Notifiers notifiers={data.notifiers} />
      <Silences />
      <Deliveries />
    </>
  )
}
