import IconBellOff from '@tabler/icons-react/icons/IconBellOff'
import { useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { Notifications } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { SETTINGS_KEY } from '../pages/notifications/useSave'
import { getNodes } from '../state/liveStore'
import classes from './Banners.module.css'

/**
 * Warn that notifications are not being delivered, so that users do not mistake their absence for a healthy
 * system.
 */
export function DeliveryWarning() {
  const { t } = useI18n()
  const { data } = useQuery({
    queryKey: SETTINGS_KEY,
    queryFn: () => rpc(Notifications.method.get, {}),
    refetchInterval: 60_000,
  })
  const names =
    data?.contacts.filter((contact) => contact.trouble && !contact.off).map((contact) => contact.name) ?? []
  // The notifier of a lost node needs no warning of its own.
  const absent = (data?.notifiers ?? [])
    .filter(({ cluster, name, connected }) => !connected && getNodes(cluster).get(name)?.state === 'Ready')
    .map(({ name }) => name)
  if (!names.length && !absent.length) return null
  return (
    <p className={classes.warning} data-health="failed">
      <IconBellOff size={18} aria-hidden />
      <span>
        {names.length
          ? t('notifications.undelivered', { names: names.join(', ') })
          : t('notifications.notifiersAbsent', { names: absent.join(', ') })}{' '}
        <Link href="/notifications" className="link" style={{ textDecoration: 'underline' }}>
          {t('notifications.undeliveredMore')}
        </Link>
      </span>
    </p>
  )
}
