import IconBellOff from '@tabler/icons-react/icons/IconBellOff'
import { useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { Notifications } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { SETTINGS_KEY } from '../pages/notifications/useSave'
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
  if (!names.length) return null
  return (
    <p className={classes.warning} data-health="failed">
      <IconBellOff size={18} aria-hidden />
      <span>
        {t('notifications.undelivered', { names: names.join(', ') })}{' '}
        <Link href="/notifications" className="link" style={{ textDecoration: 'underline' }}>
          {t('notifications.undeliveredMore')}
        </Link>
      </span>
    </p>
  )
}
