import { Alert, TextInput } from '@mantine/core'
import { useState } from 'react'
import type { GroupView } from '../../generated/hasys/v1/api_pb'
import type { Group } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import { fullName } from '../../state/displayName'
import { getOverrideNodes, getRecordedReplicaState, isResponding } from '../../state/recovery'
import type { Cluster } from '../../state/snapshot'
import { NodeChoice, TaskButton, useNodeChoice } from './TaskButton'

const ACCEPT_LOSS = '--accept-loss'

interface StartOverrideProps {
  cluster: Cluster
  view: GroupView
  /** The group as a responding member last stored it. */
  stored?: Group
  onStarted: (node: string) => void
}

/** Offer to run a group on a surviving node, after the user has checked that the other members are off. */
export function StartOverrideButton({ cluster, view, stored, onStarted }: StartOverrideProps) {
  const { t } = useI18n()
  const nodes = getOverrideNodes(cluster, view, stored)
  const [node, setNode] = useNodeChoice(nodes)
  const [reason, setReason] = useState('')
  // In a cluster of two nodes, a node may know of missing commits that the store has not recorded.
  const [refusedNode, setRefusedNode] = useState('')
  if (!node) return null
  const group = view.name
  const replica = refusedNode === node ? 'outdated' : getRecordedReplicaState(view, stored, node)
  const others = [...cluster.nodes.values()].filter((member) => member.name !== node)
  const statements = others
    .filter((member) => !isResponding(member))
    .map((member) => t('recovery.isOff', { node: member.name }))
  if (!statements.length || others.some(isResponding))
    statements.push(t('recovery.noMajority', { group, node }))
  if (replica === 'outdated') statements.push(t('action.acceptLoss', { node }))
  const command = ['failover', group, '--force', '--to', node, '--yes']
  if (replica === 'outdated') command.push(ACCEPT_LOSS)
  if (reason) command.push(`--reason=${reason}`)
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('recovery.override')}
      title={t('recovery.overrideTitle', { group, node })}
      node={node}
      command={command}
      statements={statements}
      confirmationText={group}
      onEnded={(task) => {
        if (task.state === 'Succeeded') onStarted(node)
        else if (task.errors.includes(ACCEPT_LOSS)) setRefusedNode(node)
      }}
      button={{ variant: 'filled', color: 'red', size: 'sm' }}
    >
      <Alert color="red">{t('recovery.overrideDanger', { group: fullName(group, view.labels) })}</Alert>
      <NodeChoice label={t('action.node')} nodes={nodes} value={node} onChange={setNode} />
      <p className={replica === 'outdated' ? 'warn' : undefined}>{t(`recovery.${replica}`, { node })}</p>
      <TextInput
        label={t('action.reason')}
        placeholder={t('action.reasonHint')}
        value={reason}
        maxLength={256}
        onChange={(event) => setReason(event.currentTarget.value)}
      />
      <p>{t('recovery.checkOthers')}</p>
    </TaskButton>
  )
}

interface EndOverrideProps {
  cluster: string
  group: string
  node: string
  onEnded: () => void
}

/** Offer to stop a group that runs under a quorum override. */
export function EndOverrideButton({ cluster, group, node, onEnded }: EndOverrideProps) {
  const { t } = useI18n()
  return (
    <TaskButton
      cluster={cluster}
      label={t('recovery.end')}
      title={t('recovery.endTitle', { group, node })}
      node={node}
      command={['resolve', group, '--node', node, '--role', 'standby']}
      confirmationText={group}
      onEnded={(task) => task.state === 'Succeeded' && onEnded()}
    >
      <p>{t('recovery.endDescription', { group, node })}</p>
    </TaskButton>
  )
}
