import { useMemo } from 'react'
import { useI18n } from '../i18n/format'
import { useSnapshot } from '../state/liveStore'
import { getLatestEvents } from '../state/recentEvents'
import { isAccessDenied } from '../state/snapshot'
import { EventList } from './EventList'
import { Panel } from './Panel'

const LIMIT = 12

/** Show the newest events of all clusters as they arrive. */
export function LiveEvents() {
  const { t } = useI18n()
  const { clusters } = useSnapshot()
  const visible = useMemo(() => [...clusters.values()].filter((each) => !isAccessDenied(each)), [clusters])
  const events = useMemo(() => getLatestEvents(visible, LIMIT), [visible])
  if (!visible.length) return null
  return (
    <Panel title={t('group.events')} flush>
      <EventList events={events} limit={LIMIT} />
    </Panel>
  )
}
