import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import type { NotifierStatus } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useSnapshot } from '../../state/liveStore'
import { useVisitor } from '../../state/visitor'

/** Show whether alerts would still be sent after the manager's own server has failed. */
export function Notifiers({ notifiers }: { notifiers: NotifierStatus[] }) {
  const { t } = useI18n()
  const { protection } = useVisitor()
  const { clusters } = useSnapshot()
  if (protection && !notifiers.length) return null
  return (
    <Panel title={t('notifications.notifiers')}>
      <div className="stack">
        <p className="small">
          {t(notifiers.length ? 'notifications.notifiersHint' : 'notifications.noNotifiers')}
        </p>
        {notifiers.map(({ cluster, name, connected }) => (
          <div key={`${cluster}/${name}`} className="row wrap">
            <b>{name}</b>
            {clusters.size > 1 && <span className="quiet">{clusters.get(cluster)?.name ?? cluster}</span>}
            <Health condition={connected ? 'well' : 'alone'}>
              {t(connected ? 'notifications.notifierConnected' : 'notifications.notifierAbsent')}
            </Health>
          </div>
        ))}
        {!protection && !notifiers.some((notifier) => notifier.connected) && (
          <p className="small">
            {t('notifications.setUpNotifiers')} <code>hasys manager alerts</code>
          </p>
        )}
      </div>
    </Panel>
  )
}
