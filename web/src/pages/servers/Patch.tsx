import { timestampMs } from '@bufbuild/protobuf/wkt'
import { Alert, Button, Checkbox, Radio, Textarea } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import type { RollingView } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { displayName } from '../../state/displayName'
import {
  formatRollingCommand,
  getGroupViews,
  isNodeRunning,
  sortForPatching,
  suggestPatchCommand,
} from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import { isFinished, submitTask } from '../../state/tasks'
import { type NodeDetails, POLL_MS, useNodeDetails, useTask } from './hooks'
import { Approval, Bullets, Failure, JobPage, Output, ServerNote } from './parts'
import classes from './Servers.module.css'

const REBOOT_OPTIONS: Record<string, string[]> = {
  IfNeeded: [],
  Always: ['--reboot'],
  Never: ['--no-reboot'],
}

/** A run, with the node that keeps its plan. */
interface Run {
  server: string
  view: RollingView
}

/** Starts `hasys cluster patch` with these options on a node. */
type StartRolling = (server: string, options: string[]) => void

/** Patch the nodes of a cluster one at a time, and show the progress. */
export default function PatchPage({ cluster }: { cluster: string }) {
  const { t } = useI18n()
  return (
    <JobPage id={cluster} title={t('patch.title')}>
      {(found) => <Patching cluster={found} />}
    </JobPage>
  )
}

/** Return the run that is not finished, or else the most recent one. */
function findRun({ all }: NodeDetails): Run | undefined {
  const runs = all.flatMap(({ node, rolling }) => (rolling ? [{ server: node, view: rolling }] : []))
  const updated = ({ view }: Run) => (view.updated ? timestampMs(view.updated) : 0)
  runs.sort((a, b) => updated(b) - updated(a))
  return runs.find((run) => run.view.state !== 'Finished') ?? runs[0]
}

function Patching({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  // The progress comes from the saved plan and not from the task, which ends when its own node reboots.
  const details = useNodeDetails(cluster, POLL_MS * 2)
  const run = findRun(details)
  const submit = useMutation({
    mutationFn: ({ node, options }: { node: string; options: string[] }) =>
      submitTask(cluster.id, { node, title: t('patch.title'), arguments: ['cluster', 'patch', ...options] }),
  })
  const task = useTask(cluster.id, submit.data?.node ?? '', submit.data?.id ?? '') ?? submit.data
  const start: StartRolling = (node, options) => submit.mutate({ node, options })
  const isBusy = submit.isPending || (task !== undefined && !isFinished(task))
  const isUnfinished = run !== undefined && run.view.state !== 'Finished'
  // Until the new run has saved its plan, the result of an earlier one would be mistaken for its result.
  const isOutdated = submit.isPending || (run?.view.updated?.seconds ?? 0n) < (task?.created?.seconds ?? 0n)
  if (details.isLoading) return <p className="quiet">{t('layout.loading')}</p>
  return (
    <>
      <Approval task={task} />
      {run && (isUnfinished || !isOutdated) && (
        <RunPanel
          cluster={cluster}
          run={run}
          isResponding={details.responding.some(({ node }) => node === run.server)}
          isBusy={isBusy}
          start={start}
        />
      )}
      <Failure text={submit.error?.message ?? (task?.state === 'Failed' && isOutdated && task.errors)} />
      {!isUnfinished && <PatchForm cluster={cluster} isBusy={isBusy} start={start} />}
    </>
  )
}

function PatchForm({ cluster, isBusy, start }: { cluster: Cluster; isBusy: boolean; start: StartRolling }) {
  const { t, translateLabel } = useI18n()
  const [typed, setTyped] = useState<string>()
  const [reboot, setReboot] = useState('IfNeeded')
  const [skipped, setSkipped] = useState<string[]>([])
  const nodes = sortForPatching(cluster)
  const selected = nodes.filter((node) => !skipped.includes(node.name))
  const systems = [...new Set(selected.flatMap((node) => node.figures?.host?.os || []))]
  const suggestion = suggestPatchCommand(systems)
  const command = (typed ?? suggestion).trim()
  // The node whose turn comes last can follow the run for the longest time.
  const server = nodes.findLast((node) => node.role === 'Voter' && isNodeRunning(node))?.name ?? ''
  const listActive = (node: string) =>
    getGroupViews(cluster)
      .filter((group) => group.active === node)
      .map((group) => displayName(group.name, group.labels))
      .join(', ')
  const submit = () =>
    start(server, [
      '--yes',
      ...(REBOOT_OPTIONS[reboot] ?? []),
      ...skipped.flatMap((name) => ['--skip', name]),
      ...(command ? ['--', 'sh', '-c', command] : []),
    ])
  return (
    <Panel title={t('patch.newRun')}>
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault()
          submit()
        }}
      >
        <p>{t('patch.intro')}</p>
        <Textarea
          label={t('patch.command')}
          description={`${t('patch.commandHint')} ${suggestion && t('patch.suggested', { systems: systems.join(', ') })}`}
          value={typed ?? suggestion}
          onChange={(event) => setTyped(event.currentTarget.value)}
          autosize
          minRows={2}
          spellCheck={false}
          autoCapitalize="none"
          styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)' } }}
        />
        <Radio.Group label={t('patch.rebootLabel')} value={reboot} onChange={setReboot}>
          {Object.keys(REBOOT_OPTIONS).map((name) => (
            <Radio
              key={name}
              mt={8}
              value={name}
              label={t(`patch.reboot${name}`)}
              description={name === 'IfNeeded' && t('patch.rebootHint')}
            />
          ))}
        </Radio.Group>
        <Checkbox.Group
          label={t('patch.order')}
          value={selected.map((node) => node.name)}
          onChange={(names) =>
            setSkipped(nodes.map((node) => node.name).filter((name) => !names.includes(name)))
          }
        >
          {nodes.map(({ name, role }) => (
            <Checkbox
              key={name}
              mt={8}
              value={name}
              label={
                <>
                  <b>{name}</b>{' '}
                  <span className="quiet">
                    {listActive(name) ? t('patch.runs', { groups: listActive(name) }) : translateLabel(role)}
                  </span>
                </>
              }
            />
          ))}
        </Checkbox.Group>
        <Bullets items={[t('patch.switchover'), t('patch.stops'), t('patch.background')]} />
        <div className="row wrap">
          <Button
            type="submit"
            loading={isBusy}
            disabled={!server || !selected.length || (!command && reboot !== 'Always')}
          >
            {t('patch.start')}
          </Button>
          <ServerNote server={server} />
        </div>
      </form>
    </Panel>
  )
}

interface RunPanelProps {
  cluster: Cluster
  run: Run
  /** False if the node that keeps the plan is down, so that the progress may be outdated. */
  isResponding: boolean
  isBusy: boolean
  start: StartRolling
}

function RunPanel({ cluster, run: { server, view }, isResponding, isBusy, start }: RunPanelProps) {
  const { t, time } = useI18n()
  const isStopped = view.state === 'Stopped'
  const order = sortForPatching(cluster).map((node) => node.name)
  const pending = [...view.pending].sort((a, b) => order.indexOf(a) - order.indexOf(b))
  const canAct = isResponding && (isStopped || view.state === 'Resuming')
  return (
    <Panel
      title={t(view.state === 'Finished' ? 'patch.lastRun' : 'patch.currentRun')}
      aside={<span className="quiet small">{time(view.updated)}</span>}
    >
      <div className="stack" data-run-state={view.state}>
        {view.state === 'Finished' && (
          <Alert color="green" role="status">
            {t('patch.finished')}
          </Alert>
        )}
        <Output text={formatRollingCommand(view)} />
        <ol className={classes.list}>
          {[...view.done, view.node, ...pending].filter(Boolean).map((name) => (
            <li key={name}>
              <b>{name}</b>
              {name === view.node ? (
                <Health condition={isStopped ? 'failed' : 'moving'}>
                  {isStopped ? t('patch.stoppedHere') : t(`patch.${view.step}`)}
                </Health>
              ) : view.done.includes(name) ? (
                <Health condition="well">{t('servers.done')}</Health>
              ) : (
                <Health condition="stopped">{t('servers.pending')}</Health>
              )}
            </li>
          ))}
        </ol>
        {view.state !== 'Finished' && !isResponding ? (
          <Alert color="yellow">{t('patch.noResponse', { node: server })}</Alert>
        ) : isStopped ? (
          <Failure text={view.message || t('patch.interrupted')} />
        ) : view.state === 'Resuming' ? (
          <p className="quiet small">{t('patch.resuming', { node: server })}</p>
        ) : (
          view.message && <p className="quiet small">{t('patch.waitsFor', { reason: view.message })}</p>
        )}
        {isStopped && <Output text={view.output} />}
        {isStopped && cluster.nodes.get(view.node)?.state === 'Drained' && (
          <p className="small">{t('patch.outOfService', { node: view.node })}</p>
        )}
        {canAct && (
          <div className="row wrap">
            <Button loading={isBusy} onClick={() => start(server, ['--continue'])}>
              {t('servers.continue')}
            </Button>
            {view.node && (
              <Button
                variant="default"
                disabled={isBusy}
                onClick={() => start(server, ['--continue', '--skip', view.node])}
              >
                {t('patch.skip', { node: view.node })}
              </Button>
            )}
            <Button variant="default" disabled={isBusy} onClick={() => start(server, ['--cancel'])}>
              {t('patch.abort')}
            </Button>
          </div>
        )}
      </div>
    </Panel>
  )
}
