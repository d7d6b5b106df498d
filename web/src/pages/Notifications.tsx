import { Alert, Loader, Title } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { ask } from '../api/client'
import { Notifications as Service } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { useVisitor } from '../state/visitor'
import { Contacts } from './notifications/Contacts'
import { Deliveries } from './notifications/Deliveries'
import { Rules } from './notifications/Rules'
import { Silences } from './notifications/Silences'
import { SETTINGS } from './notifications/useSave'

/** Who is told of what. Silences are for everybody who operates a group, the rest for administrators. */
export default function Notifications() {
  const { t } = useWords()
  const { administrator } = useVisitor()
  return (
    <div className="stack">
      <Title order={1} size="h3">
        {t('menu.notifications')}
      </Title>
      {administrator ? <Settings /> : <Silences />}
    </div>
  )
}

function Settings() {
  const { t, said } = useWords()
  const { data, error } = useQuery({
    queryKey: SETTINGS,
    queryFn: () => ask(Service.method.get, {}),
    refetchInterval: 10_000,
  })
  if (!data) return error ? <Alert color="red">{said(error.message)}</Alert> : <Loader m="auto" />
  return (
    <>
      {data.contacts.length === 0 && <Alert color="yellow">{t('notifications.nobody')}</Alert>}
      <Contacts contacts={data.contacts} />
      <Rules rules={data.rules} contacts={data.contacts} />
      <Silences />
      <Deliveries />
    </>
  )
}
