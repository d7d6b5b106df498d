import Bell from '@tabler/icons-react/icons/IconBellOff'
import { useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { ask } from '../api/client'
import { Notifications } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { SETTINGS } from '../pages/notifications/useSave'
import classes from './Banners.module.css'

/** Whoever waits for a message that cannot come must not take the silence for peace. */
export function Undelivered() {
  const { t } = useWords()
  const { data } = useQuery({
    queryKey: SETTINGS,
    queryFn: () => ask(Notifications.method.get, {}),
    refetchInterval: 60_000,
  })
  const names = data?.contacts.filter((one) => one.trouble && !one.off).map((one) => one.name) ?? []
  if (!names.length) return null
  return (
    <p className={classes.silent} data-health="failed">
      <Bell size={18} aria-hidden />
      <span>
        {t('notifications.undelivered', { names: names.join(', ') })}{' '}
        <Link href="/notifications" className="link">
          {t('notifications.undeliveredMore')}
        </Link>
      </span>
    </p>
  )
}
