// The last steps of protecting a service, fixing its differences, and installing or upgrading a module: a dry run on
// the node, the proposal in plain words, and the task that carries it out.
import { Alert, Button } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { Fragment, useEffect, useRef } from 'react'
import { CodeBlock } from '../../components/CodeBlock'
import { Panel } from '../../components/Panel'
import { Changes } from '../../form/Changes'
import { useI18n } from '../../i18n/format'
import { usePermissions } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { type TaskSpec, useTasks } from '../../state/tasks'
import classes from './Proposal.module.css'
import { listTopics, type Proposal } from './proposal'

interface ProposalStepsProps {
  cluster: Cluster
  /** Changes with every input of the form. A proposal for other inputs is not shown. */
  formKey: string
  isComplete: boolean
  /** Return the task without the options that preview or confirm it, or undefined if the form has errors. */
  buildTask: () => Promise<TaskSpec | undefined>
  /** The label of the button that starts the task. */
  action: string
  /** For an upgrade: the node that runs the group, or empty. */
  active?: string
  /** True if a user whose tasks need approval cannot skip the proposal. */
  needsPreview?: boolean
  /** Return the text that replaces a proposal which would change nothing. */
  explainNoWork?: (proposal: Proposal) => string | false
  onProposal?: (proposal: Proposal) => void
  onDone: () => void
}

export function ProposalSteps({
  cluster,
  formKey,
  isComplete,
  buildTask,
  action,
  active,
  needsPreview,
  explainNoWork,
  onProposal,
  onDone,
}: ProposalStepsProps) {
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const { administer } = usePermissions(cluster.id)
  const preview = useMutation({
    mutationFn: async (_formKey: string): Promise<Proposal | undefined> => {
      const spec = await buildTask()
      if (!spec) return undefined
      const title = t('proposal.previewTask', { title: spec.title })
      const task = await tasks.query({
        ...spec,
        title,
        arguments: [...spec.arguments, '--dry-run', '--output=json'],
      })
      return task.state === 'Succeeded' ? JSON.parse(task.output) : undefined
    },
    onSuccess: (result) => result && onProposal?.(result),
  })
  const execution = useMutation({
    mutationFn: async (confirmed?: Proposal) => {
      const spec = await buildTask()
      const options = confirmed ? ['--yes', `--expect=${confirmed.fingerprint}`] : ['--yes']
      return spec && tasks.run({ ...spec, arguments: [...spec.arguments, ...options] })
    },
  })
  const execute = (confirmed?: Proposal) =>
    execution.mutate(confirmed, {
      onSuccess: (task) => (task?.state === 'Succeeded' ? onDone() : preview.reset()),
    })
  const proposal = preview.variables === formKey ? preview.data : undefined
  const isPossible = proposal !== undefined && proposal.obstacles.length === 0
  const noWork = isPossible && explainNoWork?.(proposal)
  const isReady = isPossible && !noWork
  const canSkip = !administer && !needsPreview
  const error = preview.error ?? execution.error
  const result = useRef<HTMLDivElement>(null)
  useEffect(() => {
    if (proposal) result.current?.scrollIntoView({ block: 'nearest' })
  }, [proposal])
  return (
    <div className="stack" ref={result}>
      {proposal && !isPossible && (
        <Obstacles cluster={cluster} proposal={proposal} onFixed={() => preview.mutate(formKey)} />
      )}
      {isPossible && (
        <Panel title={t('proposal.title')}>
          <div className="stack">
            {noWork ? (
              <p>{noWork}</p>
            ) : active === undefined ? (
              <Topics proposal={proposal} />
            ) : (
              <Upgrade proposal={proposal} active={active} />
            )}
            {proposal.warnings.length > 0 && (
              <Alert color="yellow" title={t('proposal.warnings')}>
                <Notes lines={proposal.warnings} />
              </Alert>
            )}
          </div>
        </Panel>
      )}
      {error && (
        <Alert color="red" role="alert">
          {error.message}
        </Alert>
      )}
      {!isReady && (
        <p className="quiet small">{t(canSkip ? 'proposal.approvalHint' : 'proposal.previewHint')}</p>
      )}
      <div className="row wrap">
        {isReady ? (
          <Button onClick={() => execute(proposal)} loading={execution.isPending}>
            {action}
          </Button>
        ) : (
          <Button
            onClick={() => preview.mutate(formKey)}
            loading={preview.isPending}
            disabled={!isComplete || execution.isPending}
          >
            {t(proposal ? 'proposal.checkAgain' : 'proposal.preview')}
          </Button>
        )}
        {canSkip && !proposal && (
          <Button
            variant="default"
            onClick={() => execute()}
            loading={execution.isPending}
            disabled={!isComplete || preview.isPending}
          >
            {t('proposal.skipPreview')}
          </Button>
        )}
      </div>
    </div>
  )
}

function Notes({ lines }: { lines: readonly string[] }) {
  return (
    <ul className={classes.notes}>
      {lines.map((line) => (
        <li key={line}>{line}</li>
      ))}
    </ul>
  )
}

function Topics({ proposal }: { proposal: Proposal }) {
  const { t } = useI18n()
  const topics = listTopics(proposal, t)
  return (
    <dl className={classes.topics}>
      {topics.map(([topic, lines]) => (
        <Fragment key={topic}>
          <dt>{t(`proposal.topic_${topic}`)}</dt>
          <dd>
            {lines.map((line) => (
              <p key={line}>{line}</p>
            ))}
          </dd>
        </Fragment>
      ))}
    </dl>
  )
}

function Upgrade({ proposal, active }: { proposal: Proposal; active: string }) {
  const { t } = useI18n()
  const changes = proposal.changes
    .filter(({ action }) => action !== 'unchanged')
    .map(({ before, after }) => ({ before: before ?? undefined, after: after ?? undefined }))
  if (!changes.length) return <p>{t('proposal.unchanged')}</p>
  return (
    <Changes
      changes={changes}
      active={active}
      interruption={proposal.restartOn && t('proposal.groupRestarts', { node: proposal.restartOn })}
    />
  )
}

function Obstacles({
  cluster,
  proposal,
  onFixed,
}: {
  cluster: Cluster
  proposal: Proposal
  onFixed: () => void
}) {
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const fix = useMutation({
    mutationFn: (node: string) => {
      const program = [
        'env',
        'DEBIAN_FRONTEND=noninteractive',
        'sh',
        '-c',
        proposal.fixes[node]?.join(' && ') ?? '',
      ]
      const title = t('proposal.prepare', { node })
      return tasks.run({ node, title, arguments: ['node', 'exec', '--timeout=30m', node, '--', ...program] })
    },
    onSuccess: (task) => task.state === 'Succeeded' && onFixed(),
  })
  return (
    <Alert color="red" role="alert" title={t('proposal.obstacles')}>
      <div className="stack">
        <Notes lines={proposal.obstacles} />
        {Object.entries(proposal.fixes).map(([node, commands]) => (
          <div key={node}>
            <CodeBlock description={t('proposal.prepareHint', { node })} text={commands.join('\n')} />
            <Button mt="xs" variant="default" loading={fix.isPending} onClick={() => fix.mutate(node)}>
              {t('proposal.prepare', { node })}
            </Button>
          </div>
        ))}
        {fix.error && <p>{fix.error.message}</p>}
      </div>
    </Alert>
  )
}
