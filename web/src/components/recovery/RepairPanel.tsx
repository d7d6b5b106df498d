import type { GroupView } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { usePermissions } from '../../state/permissions'
import { getRebuildNodes, getReplicas, getRespondingNodes, isReplicated } from '../../state/recovery'
import { type Cluster, isUnreachable } from '../../state/snapshot'
import { Panel } from '../Panel'
import { QuarantineRows } from './Quarantine'
import classes from './Recovery.module.css'
import {
  areAllNodesResponding,
  RepairButtons,
  type ResourceProps,
  VerifyDirectoryButton,
  VerifyVolumeButton,
} from './RepairButtons'

/** Offer the repairs and the quarantine of a group's replicated data. */
export function RepairPanel({ cluster, view }: { cluster: Cluster; view: GroupView }) {
  const { t } = useI18n()
  const { operate } = usePermissions(cluster.id, view.name)
  const resources = view.resources.filter(isReplicated)
  if (!operate || !resources.length || !cluster.view?.quorum || isUnreachable(cluster)) return null
  return (
    <Panel title={t('repair.title')} flush>
      <ul className={classes.rows}>
        {resources.map((resource) => (
          <ResourceRow key={resource.name} cluster={cluster} view={view} resource={resource} />
        ))}
        {getRespondingNodes(cluster)
          .filter((node) => node in view.nodes)
          .map((node) => (
            <QuarantineRows key={node} cluster={cluster.id} node={node} />
          ))}
      </ul>
    </Panel>
  )
}

function ResourceRow(props: ResourceProps) {
  const { cluster, view, resource } = props
  const { translateLabel } = useI18n()
  const replicas = getReplicas(resource)
  return (
    <li aria-label={resource.name}>
      <div>
        <b>{resource.name}</b>{' '}
        <span className="quiet small">
          {replicas.map(({ node, state }) => `${node}: ${translateLabel(state)}`).join(' · ')}
        </span>
        {!replicas.length && resource.message && <p className="small warn">{resource.message}</p>}
      </div>
      <div className="row wrap">
        {resource.kind === 'ReplicatedDirectory' && getRebuildNodes(cluster, view, resource).length > 0 && (
          <VerifyDirectoryButton {...props} />
        )}
        {resource.kind === 'ReplicatedVolume' && view.active && areAllNodesResponding(props) && (
          <VerifyVolumeButton {...props} />
        )}
        <RepairButtons {...props} />
      </div>
    </li>
  )
}
