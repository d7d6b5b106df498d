import { Alert, Button, Code, Loader, Modal } from '@mantine/core'
import IconDownload from '@tabler/icons-react/icons/IconDownload'
import { useMutation } from '@tanstack/react-query'
import { useEffect, useRef } from 'react'
import { rpc } from '../api/client'
import { Tasks } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { type ShownTask, showTask } from '../state/shownTask'
import { isFinished, readTaskFile } from '../state/tasks'
import { ShellCommand } from './ShellCommand'
import { TaskState } from './TaskState'

/** Above the form that started the task, and below the dialog that asks for the password. */
const Z_INDEX = 1000
const EXPLAINED_STATES = ['Interrupted', 'Expired']

/** Show a task: the command that approves it, its output, its result and its files. */
export default function TaskDialog({ cluster, task, error }: ShownTask) {
  const { t, bytes, translateActor } = useI18n()
  const close = () => showTask(cluster, undefined)
  const cancel = useMutation({
    mutationFn: () => rpc(Tasks.method.cancel, { node: task.node, id: task.id }, cluster),
  })
  const download = useMutation({
    mutationFn: async (name: string) => saveFile(name, await readTaskFile(cluster, task, name)),
  })
  const isWaiting = task.state === 'WaitingForApproval'
  const failure = cancel.error ?? download.error
  return (
    <Modal
      opened
      onClose={close}
      title={task.spec?.title || t('tasks.untitled')}
      size="xl"
      zIndex={Z_INDEX}
      closeOnClickOutside={false}
      withCloseButton={false}
    >
      <div className="stack" data-task-state={task.state}>
        <div className="row" role="status">
          <TaskState state={task.state} />
          {!isFinished(task) && <Loader size={14} aria-hidden />}
          <span className="quiet small">
            {t('tasks.where', { node: task.node, actor: translateActor(task.actor) })}
          </span>
        </div>
        {isWaiting && (
          <div>
            <p>{t('tasks.approve')}</p>
            <ShellCommand text={`hasys manager approve ${task.id}`} />
            <p className="quiet small" style={{ marginTop: 8 }}>
              {t('tasks.approveHint')}
            </p>
          </div>
        )}
        {EXPLAINED_STATES.includes(task.state) && <p>{t(`tasks.explanation${task.state}`)}</p>}
        <Output text={task.output} label={t('tasks.output')} />
        <Output text={task.errors} label={t('tasks.messages')} isError={task.state === 'Failed'} />
        {error && (
          <Alert color={error.isRetrying ? 'yellow' : 'red'} title={error.isRetrying && t('tasks.retrying')}>
            {error.message}
          </Alert>
        )}
        {failure && (
          <Alert color="red" role="alert">
            {failure.message}
          </Alert>
        )}
        {task.files.map(({ name, size }) => (
          <Button
            key={name}
            leftSection={<IconDownload size={16} />}
            loading={download.isPending && download.variables === name}
            onClick={() => download.mutate(name)}
          >
            {t('tasks.download', { name, size: bytes(Number(size)) })}
          </Button>
        ))}
        {task.state === 'Running' && <p className="quiet small">{t('tasks.continues')}</p>}
        <div className="row" style={{ justifyContent: 'flex-end' }}>
          {!isFinished(task) && (
            <Button variant="default" loading={cancel.isPending} onClick={() => cancel.mutate()}>
              {t(isWaiting ? 'tasks.withdraw' : 'tasks.interrupt')}
            </Button>
          )}
          <Button variant={isFinished(task) ? 'filled' : 'default'} onClick={close} data-autofocus>
            {t('action.close')}
          </Button>
        </div>
      </div>
    </Modal>
  )
}

/** Show a command's output, and follow its end unless the user has scrolled up. */
function Output({ text, label, isError = false }: { text: string; label: string; isError?: boolean }) {
  const element = useRef<HTMLElement>(null)
  const isAtEnd = useRef(true)
  // biome-ignore lint/correctness/useExhaustiveDependencies: new text must scroll the block
  useEffect(() => {
    if (element.current && isAtEnd.current) element.current.scrollTop = element.current.scrollHeight
  }, [text])
  if (!text.trim()) return null
  return (
    <Code
      block
      ref={element}
      role="log"
      aria-label={label}
      tabIndex={0}
      mah={320}
      c={isError ? 'var(--bad)' : undefined}
      style={{ overflow: 'auto', whiteSpace: 'pre-wrap', overflowWrap: 'anywhere' }}
      onScroll={({ currentTarget: block }) => {
        isAtEnd.current = block.scrollHeight - block.scrollTop - block.clientHeight < 20
      }}
    >
      {text.trimEnd()}
    </Code>
  )
}

function saveFile(name: string, content: Blob) {
  const link = document.createElement('a')
  link.href = URL.createObjectURL(content)
  link.download = name
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000)
}
