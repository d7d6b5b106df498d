import { Alert } from '@mantine/core'
import type { GroupView } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { describeDivergedWrites } from '../../layout/alertText'
import { usePermissions } from '../../state/permissions'
import { getRespondingNodes } from '../../state/recovery'
import { type Cluster, isUnreachable } from '../../state/snapshot'
import { Panel } from '../Panel'
import { TaskButton } from './TaskButton'

/** List the acknowledged writes of a group that are out of service, and offer the choice between the two sides. */
export function DivergencePanel({ cluster, view }: { cluster: Cluster; view: GroupView }) {
  const i18n = useI18n()
  const { t } = i18n
  const { operate } = usePermissions(cluster.id, view.name)
  if (!view.divergedWrites.length) return null
  const group = view.name
  const node = getRespondingNodes(cluster).find((name) => name in view.nodes)
  const resolveCommand = (side: string) => ['data', 'quarantine', 'resolve', group, '--keep', side, '--yes']
  const writes = <p>{describeDivergedWrites(view, i18n).join(' ')}</p>
  return (
    <Panel title={t('quarantine.choiceTitle')}>
      <div className="stack">
        <p>{t('quarantine.choiceDescription')}</p>
        {writes}
        {operate && node && cluster.view?.quorum && !isUnreachable(cluster) && (
          <div className="row wrap">
            <TaskButton
              cluster={cluster.id}
              label={t('quarantine.keepCurrent')}
              title={t('quarantine.keepCurrentTitle', { group })}
              node={node}
              command={resolveCommand('current')}
            >
              {writes}
              <p>{t('quarantine.keepCurrentDescription')}</p>
            </TaskButton>
            <TaskButton
              cluster={cluster.id}
              label={t('quarantine.keepQuarantined')}
              title={t('quarantine.keepQuarantinedTitle', { group })}
              node={node}
              command={resolveCommand('quarantined')}
              confirmationText={group}
            >
              {writes}
              <Alert color="red">{t('quarantine.keepQuarantinedDanger')}</Alert>
            </TaskButton>
          </div>
        )}
      </div>
    </Panel>
  )
}
