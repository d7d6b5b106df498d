import { Alert, Button } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { rpc } from '../../api/client'
import { CodeBlock } from '../../components/CodeBlock'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import { type GroupView, Maintenance, type Task, Tasks } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { displayName } from '../../state/displayName'
import { getGroupViews, hasOnlyOutput, isInSync, isNodeRunning, parseJoinTask } from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import { followTask, isFinished } from '../../state/tasks'
import { nodePath, useUrlParam } from '../../state/url'
import { POLL_MS, useAdminServer, useTask } from './hooks'
import { Approval, Failure, JobPage, Output } from './parts'
import classes from './Servers.module.css'
import { useStartJoin } from './useStartJoin'

/** Show the command for a new machine, and follow the machine until it votes and has its replicas. */
export default function JoinProgressPage({ cluster, node }: { cluster: string; node: string }) {
  const { t } = useI18n()
  return (
    <JobPage id={cluster} title={t('servers.joinTitle', { node })}>
      {(found) => <JoinProgress cluster={found} name={node} />}
    </JobPage>
  )
}

function JoinProgress({ cluster, name }: { cluster: Cluster; name: string }) {
  const { t } = useI18n()
  const server = useAdminServer(cluster, name)
  const task = useJoinTask(cluster, name, server)
  const steps = useSteps(cluster, name, task)
  const hasJoined = steps[0]?.isDone
  const [taskId] = useUrlParam('task')
  // Some steps are known only from the task, which loads again after each repetition.
  const isComplete = (!taskId || task !== undefined) && steps.every((step) => step.isDone)
  const hasFailed = task !== undefined && isFinished(task) && task.state !== 'Succeeded'
  const isActive = task?.state === 'Running' || task?.state === 'Succeeded'
  const command = hasJoined ? '' : task?.joinCommand
  const current = steps.find((step) => !step.isDone)
  // Without the confirmation, the command prints the plan of the preparation, and fails if software is missing.
  const isUnconfirmed = hasFailed && parseJoinTask(task)?.waits && !task.spec?.arguments.includes('--yes')
  const offersPreparation = Boolean(hasJoined && isUnconfirmed && cluster.nodes.get(name)?.role !== 'Witness')
  const start = useStartJoin(cluster.id, hasJoined)
  const repeat = useMutation({
    async mutationFn(options: string[]) {
      if (task && !isFinished(task))
        await followTask(
          cluster.id,
          await rpc(Tasks.method.cancel, { node: task.node, id: task.id }, cluster.id),
        )
      const spec = task && (parseJoinTask(task)?.waits || hasFailed) ? task.spec : undefined
      await start.mutateAsync({
        node: task?.node ?? server,
        title: spec?.title ?? t('servers.tokenTitle', { node: name }),
        arguments: spec ? [...spec.arguments, ...options] : ['node', 'invite', name],
      })
    },
  })
  return (
    <>
      <Approval task={task} />
      {command && (
        <Panel title={t('servers.joinCommand')}>
          <CodeBlock description={t('servers.joinHint', { node: name })} text={command} />
        </Panel>
      )}
      {isComplete && (
        <Alert color="green" role="status">
          {t('servers.joined', { node: name })}
        </Alert>
      )}
      <Panel title={t('servers.progress')}>
        <ol className={classes.list}>
          {steps.map((step) => (
            <li key={step.text}>
              <div>
                {step.text}
                {step.detail && <div className="quiet small">{step.detail}</div>}
              </div>
              {step.isDone ? (
                <Health condition="well">{t('servers.done')}</Health>
              ) : step === current && isActive ? (
                <Health condition="moving">{t('servers.waiting')}</Health>
              ) : (
                <Health condition="stopped">{t('servers.pending')}</Health>
              )}
            </li>
          ))}
        </ol>
      </Panel>
      {task?.errors && !hasFailed && (
        <Alert color="yellow" style={{ whiteSpace: 'pre-wrap' }}>
          {task.errors}
        </Alert>
      )}
      <Failure text={repeat.error?.message ?? (hasFailed && (task.errors || t('servers.notFinished')))} />
      {offersPreparation && task && (
        <Panel title={t('servers.output', { node: task.node })}>
          <div className="stack">
            <Output text={task.output} />
            <p>{t('servers.installEffects')}</p>
          </div>
        </Panel>
      )}
      <div className="row wrap">
        {offersPreparation && (
          <Button loading={repeat.isPending} onClick={() => repeat.mutate(['--yes'])}>
            {t('servers.installAndContinue')}
          </Button>
        )}
        {(!hasJoined || hasFailed) && task?.state !== 'WaitingForApproval' && (
          <Button
            variant={command || offersPreparation ? 'default' : 'filled'}
            loading={repeat.isPending}
            disabled={!task && !server}
            onClick={() => repeat.mutate([])}
          >
            {t(hasJoined ? 'servers.continue' : 'servers.newToken')}
          </Button>
        )}
        {cluster.nodes.has(name) && (
          <Button
            component={Link}
            href={nodePath(cluster.id, name)}
            variant={isComplete ? 'filled' : 'default'}
          >
            {t('servers.openNode', { node: name })}
          </Button>
        )}
      </div>
      {task?.output && !offersPreparation && (
        <details open={hasJoined ? task.state === 'Running' : hasOnlyOutput(task)}>
          <summary className="quiet small">{t('servers.output', { node: task.node })}</summary>
          <Output text={task.output} />
        </details>
      )}
    </>
  )
}

/** Follow the task that the URL names, or else the one that is still waiting for this machine. */
function useJoinTask(cluster: Cluster, name: string, server: string): Task | undefined {
  const [[node], [id]] = [useUrlParam('on'), useUrlParam('task')]
  const waiting = useQuery({
    queryKey: ['tasks', cluster.id, server],
    queryFn: () => rpc(Tasks.method.list, { node: server }, cluster.id),
    enabled: !id && server !== '',
    select: ({ tasks }) => tasks.find((task) => !isFinished(task) && parseJoinTask(task)?.name === name),
  }).data
  return useTask(cluster.id, node || server, id || (waiting?.id ?? ''))
}

interface Step {
  text: string
  isDone: boolean
  detail?: string
}

function useSteps(cluster: Cluster, name: string, task: Task | undefined): Step[] {
  const { t, bytes, duration } = useI18n()
  const members = useQuery({
    queryKey: ['members', cluster.id],
    queryFn: () => rpc(Maintenance.method.listMembers, {}, cluster.id),
    refetchInterval: POLL_MS,
    retry: false,
  }).data?.members
  const node = cluster.nodes.get(name)
  const request = task && parseJoinTask(task)
  const hasQuorum = Boolean(cluster.view?.quorum)
  const memberState = members?.find((member) => member.name === name)?.state ?? ''
  const hasJoined = hasQuorum && isNodeRunning(node)
  const old = request?.old === name ? undefined : request?.old
  const words = task?.spec?.arguments ?? []
  const included = words.filter((_, index) => words[index - 1] === '--include')
  const groups = getGroupViews(cluster).filter(
    (group) => name in group.nodes || (old && old in group.nodes) || included.includes(group.name),
  )
  // The command also checks that a replica's report comes from the new machine, so its success is required.
  const isConfirmed = !request?.waits || task?.state === 'Succeeded'
  const describeResync = (group: GroupView) => {
    const copy = group.resources
      .flatMap((resource) => resource.copies)
      .find((each) => each.node === name && each.bytesLeft)
    if (!copy) return group.hindered[name]
    return [t('servers.left', { size: bytes(Number(copy.bytesLeft)) }), duration(copy.timeLeft)]
      .filter(Boolean)
      .join(' · ')
  }
  const steps: (Step | false | '' | undefined)[] = [
    { text: t('servers.stepJoin', { node: name }), isDone: hasJoined },
    node?.role !== 'Observer' && {
      text: t('servers.stepVote'),
      isDone: hasJoined && ['Leader', 'Follower'].includes(memberState) && !cluster.view?.policyChange,
      detail: cluster.view?.policyChange,
    },
    ...groups.map((group) => {
      const isDone = hasJoined && isInSync(group, name)
      const detail = hasJoined && !isDone ? describeResync(group) : undefined
      return { text: t('servers.stepSync', { group: displayName(group.name, group.labels) }), isDone, detail }
    }),
    old && { text: t('servers.stepRemove', { node: old }), isDone: hasQuorum && !cluster.nodes.has(old) },
    request?.waits && { text: t('servers.stepVerify'), isDone: isConfirmed },
  ]
  return steps.filter((step) => typeof step === 'object')
}
