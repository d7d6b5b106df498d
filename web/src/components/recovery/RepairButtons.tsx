import { Alert, Checkbox, TextInput } from '@mantine/core'
import { useState } from 'react'
import type { GroupView, ResourceView } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { displayName } from '../../state/displayName'
import { usePermissions } from '../../state/permissions'
import {
  chooseCommandNode,
  getRebuildNodes,
  getReplicas,
  getRespondingNodes,
  mayBeStandAlone,
} from '../../state/recovery'
import { type Cluster, isUnreachable } from '../../state/snapshot'
import { NodeChoice, TaskButton, useNodeChoice } from './TaskButton'

export interface ResourceProps {
  cluster: Cluster
  view: GroupView
  resource: ResourceView
}

/**
 * Render the repairs for a broken replication link of a database, a directory or a DRBD volume. `node` is the
 * node at the broken end. Nothing is rendered if the user may not request a repair or if none is possible.
 */
export function RepairButtons({ node, ...props }: ResourceProps & { node?: string }) {
  const { cluster, view, resource } = props
  const { operate } = usePermissions(cluster.id, view.name)
  if (!operate || !cluster.view?.quorum || isUnreachable(cluster)) return null
  if (resource.kind !== 'ReplicatedVolume') return <RebuildButton {...props} only={node} />
  if (!areAllNodesResponding(props) || !mayBeStandAlone(cluster, view)) return null
  return (
    <>
      <ReconnectButton {...props} />
      <SplitBrainButton {...props} />
    </>
  )
}

/** Return whether all nodes of the group respond, as the commands for a DRBD volume require. */
export function areAllNodesResponding({ cluster, view }: ResourceProps): boolean {
  const responding = getRespondingNodes(cluster)
  return Object.keys(view.nodes).every((node) => responding.includes(node))
}

function RebuildButton({ cluster, view, resource, only }: ResourceProps & { only?: string }) {
  const { t, translateLabel } = useI18n()
  const replicas = new Map(getReplicas(resource).map((replica) => [replica.node, replica]))
  const isBroken = (node: string) => Number(replicas.get(node)?.state === 'Broken')
  const nodes = getRebuildNodes(cluster, view, resource)
    .filter((node) => (only ?? node) === node)
    .sort((a, b) => isBroken(b) - isBroken(a))
  const [node, setNode] = useNodeChoice(nodes)
  if (!node) return null
  const names = { name: resource.name, node, source: view.active }
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('repair.rebuild')}
      title={t('repair.rebuildTitle', { name: resource.name, node })}
      node={node}
      command={['data', 'rebuild', view.name, node, '--resource', resource.name, '--yes']}
      confirmationText={node}
    >
      <NodeChoice
        label={t('common.node')}
        nodes={nodes}
        value={node}
        onChange={setNode}
        describe={(option) => translateLabel(replicas.get(option)?.state ?? '')}
      />
      {replicas.get(node)?.message && <p className="warn">{replicas.get(node)?.message}</p>}
      <p>{t(resource.database ? 'repair.rebuildDatabase' : 'repair.rebuildDirectory', names)}</p>
      <Alert color="orange">{t('repair.rebuildDanger', { node })}</Alert>
    </TaskButton>
  )
}

const selectVolume = ({ view, resource }: ResourceProps) => [resource.name, '--group', view.name]

function ReconnectButton(props: ResourceProps) {
  const { t } = useI18n()
  return (
    <TaskButton
      cluster={props.cluster.id}
      label={t('repair.reconnect')}
      title={t('repair.reconnectTitle', { name: props.resource.name })}
      node={chooseCommandNode(props.cluster, props.view.active)}
      command={['data', 'volume', 'connect', ...selectVolume(props)]}
    >
      <p>{t('repair.reconnectDescription')}</p>
    </TaskButton>
  )
}

function SplitBrainButton(props: ResourceProps) {
  const { cluster, view, resource } = props
  const { t } = useI18n()
  const [victim, setVictim] = useState('') // There is no default, because only the user knows which data counts.
  const [directory, setDirectory] = useState('')
  const isActive = victim !== '' && victim === view.active
  const isRelative = directory !== '' && !directory.startsWith('/')
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('repair.splitBrain')}
      title={t('repair.splitBrainTitle', { name: resource.name })}
      node={chooseCommandNode(cluster, view.active)}
      command={[
        ...['data', 'volume', 'resolve', ...selectVolume(props)],
        '--victim',
        victim,
        ...(directory ? ['--save-to', directory] : []),
      ]}
      incomplete={!victim || isActive || isRelative}
      confirmationText={isActive ? undefined : victim || undefined}
      button={{ c: 'var(--bad)' }}
    >
      <p>{t('repair.splitBrainDescription')}</p>
      <NodeChoice
        label={t('repair.victim')}
        nodes={Object.keys(view.nodes).sort()}
        value={victim}
        onChange={setVictim}
        describe={(node) =>
          node === view.active && t('repair.runsGroup', { group: displayName(view.name, view.labels) })
        }
      />
      {victim && (
        <Alert color="red">
          {t(isActive ? 'repair.victimIsActive' : 'repair.victimDanger', {
            node: victim,
            group: displayName(view.name, view.labels),
          })}
        </Alert>
      )}
      <TextInput
        label={t('repair.imageDirectory')}
        placeholder="/var/lib/hasys/set-aside"
        value={directory}
        error={isRelative && t('repair.absolutePath')}
        onChange={(event) => setDirectory(event.currentTarget.value)}
      />
    </TaskButton>
  )
}

/** Offer to compare all blocks of a DRBD volume, and optionally to overwrite those that differ. */
export function VerifyVolumeButton(props: ResourceProps) {
  const { cluster, view, resource } = props
  const { t } = useI18n()
  const [repairs, setRepairs] = useState(false)
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('repair.verify')}
      title={t('repair.verifyTitle', { name: resource.name })}
      node={chooseCommandNode(cluster, view.active)}
      command={['data', 'verify', ...selectVolume(props), ...(repairs ? ['--repair'] : [])]}
      confirmationText={repairs ? resource.name : undefined}
    >
      <p>{t('repair.verifyVolume')}</p>
      <Checkbox
        color="red"
        label={t('repair.overwrite', { node: view.active })}
        description={t('repair.overwriteDanger')}
        checked={repairs}
        onChange={(event) => setRepairs(event.currentTarget.checked)}
      />
    </TaskButton>
  )
}

/** Offer to compare the replicas of a directory. */
export function VerifyDirectoryButton({ cluster, view, resource }: ResourceProps) {
  const { t } = useI18n()
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('repair.verify')}
      title={t('repair.verifyTitle', { name: resource.name })}
      node={chooseCommandNode(cluster, view.active)}
      command={['data', 'verify', `${view.name}/${resource.name}`]}
    >
      <p>{t('repair.verifyDirectory')}</p>
    </TaskButton>
  )
}
