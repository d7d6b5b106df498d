import { Button, Checkbox, TextInput } from '@mantine/core'
import { useState } from 'react'
import { NotFound } from '../../components/NotFound'
import { Panel } from '../../components/Panel'
import type { NodeView } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { getGroupViews, getReplacedNode, isNodeRunning } from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import { useAdminServer } from './hooks'
import { formatAddresses, isMachineComplete, type Machine, MachineFields } from './MachineFields'
import { Bullets, Failure, JobPage, PreparationChoice, ServerNote } from './parts'
import { useStartJoin } from './useStartJoin'

/** Render the form that gives the place of a member to a new machine. */
export default function ReplaceNodePage({ cluster, node }: { cluster: string; node: string }) {
  const { t } = useI18n()
  return (
    <JobPage id={cluster} title={t('servers.replaceTitle', { node })}>
      {(found) => {
        const old = found.nodes.get(node)
        return old ? <ReplaceForm cluster={found} old={old} /> : <NotFound name={node} />
      }}
    </JobPage>
  )
}

function ReplaceForm({ cluster, old }: { cluster: Cluster; old: NodeView }) {
  const { t } = useI18n()
  const isPeer = Boolean(cluster.view?.policy) && old.role === 'Voter'
  // Without a majority, the state of a node is only the last one that was recorded.
  const isRunning = Boolean(cluster.view?.quorum) && isNodeRunning(old)
  // The running machine is then the new one, which has joined but is not prepared.
  const isResumed =
    isRunning &&
    Boolean(
      cluster.view?.unfinishedCommands.some(
        (record) => record.interrupted && getReplacedNode(record) === old.name,
      ),
    )
  const handsOver = isRunning && !isPeer && !isResumed
  const [machine, setMachine] = useState<Machine>(
    handsOver ? { name: '', addresses: [] } : { name: old.name, addresses: old.addresses },
  )
  const [acceptsLoss, setAcceptsLoss] = useState(false)
  const [confirmation, setConfirmation] = useState('')
  const [installs, setInstalls] = useState(true)
  const server = useAdminServer(cluster, old.name)
  const start = useStartJoin(cluster.id, isResumed)
  const groups = getGroupViews(cluster)
  const hasGroups = isPeer || groups.some((group) => old.name in group.nodes)
  const mayLoseData = isPeer && !isRunning && groups.some((group) => group.heldBy !== server)
  const mustStopFirst = isRunning && !isResumed && machine.name === old.name && !start.isPending
  const isComplete = isMachineComplete(cluster, machine, old.name) && confirmation.trim() === old.name
  const submit = () =>
    start.mutate({
      node: server,
      title: t('servers.replaceTitle', { node: old.name }),
      arguments: [
        ...['node', 'replace', old.name, machine.name, '--address', formatAddresses(machine)],
        ...['--role', old.role, '--timeout', '1h'],
        ...(old.site ? ['--site', old.site] : []),
        ...(isPeer || (hasGroups && installs) ? ['--yes'] : []),
        ...(mayLoseData && acceptsLoss ? ['--accept-loss'] : []),
      ],
    })
  return (
    <Panel title={t('servers.newMachine')}>
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault()
          submit()
        }}
      >
        <p>{t(isResumed ? 'servers.resumeIntro' : 'servers.replaceIntro', { node: old.name })}</p>
        <MachineFields
          cluster={cluster}
          machine={machine}
          onChange={setMachine}
          replaced={old.name}
          nameHint={t(isPeer ? 'servers.sameName' : 'servers.replaceNameHint', { node: old.name })}
          isNameFixed={isPeer || isResumed}
          isBusy={start.isPending}
        />
        {hasGroups && !isPeer && <PreparationChoice checked={installs} onChange={setInstalls} />}
        <Bullets
          items={[
            !isResumed && t(handsOver ? 'servers.handsOver' : 'servers.staysOff', { node: old.name }),
            hasGroups && isPeer && t('servers.installEffects'),
            hasGroups && t('servers.prepares'),
          ]}
        />
        {mayLoseData && (
          <Checkbox
            color="red"
            label={t('servers.acceptLoss', { node: old.name })}
            description={t('servers.acceptLossHint')}
            checked={acceptsLoss}
            onChange={(event) => setAcceptsLoss(event.currentTarget.checked)}
          />
        )}
        <TextInput
          label={t('action.type', { word: old.name })}
          value={confirmation}
          autoComplete="off"
          onChange={(event) => setConfirmation(event.currentTarget.value)}
        />
        <Failure
          text={start.error?.message ?? (mustStopFirst && t('servers.stillRunning', { node: old.name }))}
        />
        <div className="row wrap">
          <Button
            type="submit"
            color="red"
            loading={start.isPending}
            disabled={!server || !isComplete || mustStopFirst}
          >
            {t('servers.replace')}
          </Button>
          <ServerNote server={server} />
        </div>
      </form>
    </Panel>
  )
}
