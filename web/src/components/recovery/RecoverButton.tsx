import { Alert, Button, Loader, Modal, TextInput } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { useI18n } from '../../i18n/format'
import { fullName } from '../../state/displayName'
import { getRecoveryNodes, mayRequestRecovery } from '../../state/recovery'
import type { Cluster } from '../../state/snapshot'
import { useTasks } from '../../state/tasks'
import classes from './Recovery.module.css'
import { reportFailure } from './reportFailure'
import { NodeChoice, useNodeChoice } from './TaskButton'

/** The output of `hasys recover --dry-run -o json`. */
interface Plan {
  findings: string[]
  steps: { text: string }[]
  warnings: string[]
  fingerprint: string
}

interface RecoverProps {
  cluster: Cluster
  /** If absent, every group that is down is recovered. */
  group?: string
}

/** Render the button for `hasys recover`. Its dialog shows the diagnosis, and confirms exactly that plan. */
export function RecoverButton({ cluster, group, optional }: RecoverProps & { optional?: boolean }) {
  const { t } = useI18n()
  const [open, setOpen] = useState(false)
  if (!mayRequestRecovery(cluster) || !getRecoveryNodes(cluster).length) return null
  const name = group ? fullName(group, cluster.groups.get(group)?.labels) : cluster.name
  const title = t('recovery.recoverTitle', { name })
  return (
    <div>
      <Button color="red" variant={optional ? 'default' : undefined} onClick={() => setOpen(true)}>
        {t('recovery.recover')}
      </Button>
      {open && (
        <Modal
          opened
          onClose={() => setOpen(false)}
          title={title}
          size="lg"
          closeButtonProps={{ 'aria-label': t('action.close') }}
          closeOnClickOutside={false}
          classNames={{ title: classes.title }}
        >
          <RecoverForm cluster={cluster} group={group} title={title} onClose={() => setOpen(false)} />
        </Modal>
      )}
    </div>
  )
}

function RecoverForm({
  cluster,
  group,
  title,
  onClose,
}: RecoverProps & { title: string; onClose: () => void }) {
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const nodes = getRecoveryNodes(cluster)
  const [node, setNode] = useNodeChoice(nodes)
  const [typed, setTyped] = useState('')
  const target = group ? [group] : []
  const { data: plan, error } = useQuery({
    queryKey: ['recovery-plan', cluster.id, group, node],
    queryFn: async (): Promise<Plan> => {
      const task = await tasks.query({
        node,
        title: `${title}: ${t('recovery.diagnosing')}`,
        arguments: ['recover', ...target, '--dry-run', '-o', 'json'],
      })
      if (task.state !== 'Succeeded') throw new Error(task.errors || t('recovery.noDiagnosis'))
      return JSON.parse(task.output)
    },
    // The plan must not change while the user reads it.
    staleTime: 'static',
    retry: false,
    gcTime: 0,
  })
  const word = plan?.warnings.length ? (group ?? cluster.name) : ''
  const isConfirmed = !!plan?.steps.length && (!word || typed.trim() === word)
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        if (!isConfirmed) return
        onClose()
        tasks
          .run({ node, title, arguments: ['recover', ...target, '--confirmed', plan.fingerprint] })
          .catch(reportFailure)
      }}
    >
      <NodeChoice
        label={t('recovery.recoverNode')}
        nodes={nodes}
        value={node}
        onChange={(chosen) => {
          setNode(chosen)
          setTyped('')
        }}
      />
      {error && <Alert color="red">{error.message}</Alert>}
      {!plan && !error && (
        <div className="row" role="status">
          <Loader size="xs" /> {t('recovery.diagnosing')}
        </div>
      )}
      {plan && <PlanSummary plan={plan} />}
      {word && (
        <TextInput
          label={t('action.type', { word })}
          value={typed}
          autoComplete="off"
          onChange={(event) => setTyped(event.currentTarget.value)}
        />
      )}
      <div className={classes.buttons}>
        <Button variant="default" onClick={onClose}>
          {t('action.no')}
        </Button>
        <Button type="submit" color={word ? 'red' : undefined} disabled={!isConfirmed}>
          {t('recovery.recover')}
        </Button>
      </div>
    </form>
  )
}

function PlanSummary({ plan }: { plan: Plan }) {
  const { t } = useI18n()
  return (
    <>
      {plan.findings.map((finding) => (
        <p key={finding}>{finding}</p>
      ))}
      {plan.steps.length > 0 && (
        <>
          <b>{t('recovery.plan')}</b>
          <ol className={classes.steps}>
            {plan.steps.map(({ text }) => (
              <li key={text}>{text}</li>
            ))}
          </ol>
          {!plan.warnings.length && <p>{t('recovery.noLoss')}</p>}
        </>
      )}
      {plan.warnings.map((warning) => (
        <Alert key={warning} color="red">
          {warning}
        </Alert>
      ))}
    </>
  )
}
