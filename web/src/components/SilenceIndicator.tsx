import { ActionIcon } from '@mantine/core'
import IconBell from '@tabler/icons-react/icons/IconBell'
import { useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { Notifications } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { SILENCES_KEY } from '../pages/notifications/useSave'
import { Health } from './Health'

/** Show whether notifications for a group are silenced. If `allowed` is true, offer to silence them. */
export function SilenceIndicator({
  cluster,
  group,
  allowed,
}: {
  cluster: string
  group: string
  allowed: boolean
}) {
  const { t, time } = useI18n()
  const { data } = useQuery({
    queryKey: SILENCES_KEY,
    queryFn: () => rpc(Notifications.method.silences, {}),
    refetchInterval: 60_000,
  })
  const entry = data?.silences.find(
    (silence) =>
      (!silence.cluster || silence.cluster === cluster) && (!silence.group || silence.group === group),
  )
  if (entry)
    return (
      <Link href="/notifications" title={entry.reason}>
        <Health condition="stopped">{t('notifications.silencedUntil', { time: time(entry.until) })}</Health>
      </Link>
    )
  if (!allowed) return null
  return (
    <ActionIcon
      component={Link}
      href={`/notifications?silence=${encodeURIComponent(`${cluster}/${group}`)}`}
      variant="subtle"
      color="gray"
      size="lg"
      aria-label={t('notifications.silence')}
      title={t('notifications.silence')}
    >
      <IconBell size={18} />
    </ActionIcon>
  )
}
