// Small components that the pages about nodes share.
import { Alert, Checkbox, Code } from '@mantine/core'
import type { ReactNode } from 'react'
import { NotFound } from '../../components/NotFound'
import { PageHeader } from '../../components/PageHeader'
import { ShellCommand } from '../../components/ShellCommand'
import type { Task } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { useSnapshot } from '../../state/liveStore'
import type { Cluster } from '../../state/snapshot'
import classes from './Servers.module.css'

interface FrameProps {
  id: string
  title: string
  children: (cluster: Cluster) => ReactNode
}

/** Render the frame of a page about one job in a cluster. */
export function JobPage({ id, title, children }: FrameProps) {
  const snapshot = useSnapshot()
  const cluster = snapshot.clusters.get(id)
  if (!snapshot.time) return null
  if (!cluster) return <NotFound name={id} />
  return (
    <div className={`stack ${classes.page}`}>
      <PageHeader cluster={cluster} title={title} />
      {children(cluster)}
    </div>
  )
}

export function Bullets({ items }: { items: (string | false | undefined)[] }) {
  return <ul className={classes.bullets}>{items.map((item) => item && <li key={item}>{item}</li>)}</ul>
}

/** Ask in advance for the confirmation of `--yes`, because the plan exists only after the machine has joined. */
export function PreparationChoice({
  checked,
  onChange,
}: {
  checked: boolean
  onChange: (checked: boolean) => void
}) {
  const { t } = useI18n()
  return (
    <Checkbox
      label={t('servers.install')}
      description={`${t('servers.installEffects')} ${t('servers.installHint')}`}
      checked={checked}
      onChange={(event) => onChange(event.currentTarget.checked)}
    />
  )
}

export function Failure({ text }: { text: string | false | undefined }) {
  if (!text) return null
  return (
    <Alert color="red" role="alert" data-failure style={{ whiteSpace: 'pre-wrap' }}>
      {text.replace(/^hasys: /gm, '').trim()}
    </Alert>
  )
}

/** Show the output of a command. */
export function Output({ text }: { text: string }) {
  if (!text.trim()) return null
  return (
    <Code block mah={280} tabIndex={0} style={{ overflow: 'auto', whiteSpace: 'pre-wrap' }}>
      {text.trimEnd()}
    </Code>
  )
}

/** Show the command that approves a task, as long as the task waits for it. */
export function Approval({ task }: { task: Task | undefined }) {
  const { t } = useI18n()
  if (task?.state !== 'WaitingForApproval') return null
  return (
    <Alert color="yellow">
      {t('tasks.approve')}
      <ShellCommand text={`hasys manager approve ${task.id}`} />
    </Alert>
  )
}

/** Name the node that will run the job, or explain that none can. */
export function ServerNote({ server }: { server: string }) {
  const { t } = useI18n()
  return (
    <span className="quiet small">
      {server ? t('servers.runsOn', { node: server }) : t('servers.noServer')}
    </span>
  )
}
