import { ActionIcon } from '@mantine/core'
import Bell from '@tabler/icons-react/icons/IconBell'
import { useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { ask } from '../api/client'
import { Notifications } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { SILENCES } from '../pages/notifications/useSave'
import { Health } from './Health'

/** Is nobody told of this group now? Whoever `may` changes that. */
export function Silence({ cluster, group, may }: { cluster: string; group: string; may: boolean }) {
  const { t, time } = useWords()
  const { data } = useQuery({
    queryKey: SILENCES,
    queryFn: () => ask(Notifications.method.silences, {}),
    refetchInterval: 60_000,
  })
  const entry = data?.silences.find(
    (one) => (!one.cluster || one.cluster === cluster) && (!one.group || one.group === group),
  )
  if (entry)
    return (
      <Link href="/notifications" title={entry.reason}>
        <Health condition="stopped">{t('notifications.silencedUntil', { time: time(entry.until) })}</Health>
      </Link>
    )
  if (!may) return null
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
      <Bell size={18} />
    </ActionIcon>
  )
}
