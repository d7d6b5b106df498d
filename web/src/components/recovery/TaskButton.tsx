import { Alert, Button, type ButtonProps, Checkbox, Code, Modal, Radio, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { type ReactNode, useState } from 'react'
import { useI18n } from '../../i18n/format'
import { useShownTask } from '../../state/shownTask'
import { type Task, type TaskSpec, useTasks } from '../../state/tasks'
import classes from './Recovery.module.css'
import { reportFailure } from './reportFailure'

interface TaskButtonProps {
  cluster: string
  label: string
  /** The title of the dialog and of the task. */
  title: string
  node: string
  /** The arguments of the hasys command. */
  command: string[]
  secrets?: TaskSpec['secrets']
  /** Keeps the form open until the task succeeds, so that a failure does not lose its values. */
  closesOnSuccess?: boolean
  /** A command that changes nothing. It must succeed, and its output is shown, before the user can confirm. */
  check?: { label: string; command: string[]; secrets?: TaskSpec['secrets']; onEnded?: (task: Task) => void }
  /** Statements that the user must tick. */
  statements?: string[]
  /** The text that the user must type to confirm an action that could destroy data. */
  confirmationText?: string
  /** True while a field in `children` has no valid value. */
  incomplete?: boolean
  onEnded?: (task: Task) => void
  button?: ButtonProps
  /** A description of the consequences, and any further fields. */
  children: ReactNode
}

/** Render a button whose dialog explains a command, asks for confirmation and runs the command as a task. */
export function TaskButton(props: TaskButtonProps) {
  const [open, setOpen] = useState(false)
  return (
    <>
      <Button variant="default" size="xs" {...props.button} onClick={() => setOpen(true)}>
        {props.label}
      </Button>
      {open && (
        <FormDialog title={props.title} onClose={() => setOpen(false)}>
          <TaskForm {...props} onClose={() => setOpen(false)} />
        </FormDialog>
      )}
    </>
  )
}

/** Render the frame of a form, which a stray click must not close. */
export function FormDialog(props: { title: string; onClose: () => void; children: ReactNode }) {
  const { t } = useI18n()
  // Escape reaches every open dialog, but must close only the task's dialog above this one.
  const isCovered = useShownTask() !== undefined
  return (
    <Modal
      {...props}
      opened
      size="lg"
      closeButtonProps={{ 'aria-label': t('action.close') }}
      closeOnClickOutside={false}
      closeOnEscape={!isCovered}
      classNames={{ title: classes.title }}
    />
  )
}

/** Render the form of a `TaskButton`, for a page that opens it in another way. */
export function TaskForm(props: TaskButtonProps & { onClose: () => void }) {
  const { label, title, node, command, secrets, check, statements = [], confirmationText, onClose } = props
  const { t } = useI18n()
  const tasks = useTasks(props.cluster)
  const [ticked, setTicked] = useState<string[]>([])
  const [confirmation, setConfirmation] = useState('')
  const checkSpec = { node, arguments: check?.command ?? [], secrets: check?.secrets ?? secrets }
  const checkKey = JSON.stringify(checkSpec)
  const checkMutation = useMutation({
    mutationFn: (_key: string) => tasks.query({ ...checkSpec, title: `${title}: ${check?.label}` }),
    onSuccess: (task) => check?.onEnded?.(task),
    gcTime: 0,
  })
  const run = useMutation({
    mutationFn: () => tasks.run({ node, secrets, title, arguments: command }),
    onSuccess: (task) => props.onEnded?.(task),
    onError: reportFailure,
    gcTime: 0,
  })
  // A result applies only to the values with which the check ran.
  const result =
    checkMutation.variables === checkKey && checkMutation.data?.state === 'Succeeded'
      ? checkMutation.data
      : undefined
  const isChecked = !check || result !== undefined
  const isStated = !props.incomplete && statements.every((statement) => ticked.includes(statement))
  const isConfirmed = isChecked && isStated && (!confirmationText || confirmationText === confirmation.trim())
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        if (!isConfirmed) return
        run.mutate(undefined, { onSuccess: (task) => task.state === 'Succeeded' && onClose() })
        if (!props.closesOnSuccess) onClose()
      }}
    >
      {props.children}
      {statements.length > 0 && (
        <Checkbox.Group value={ticked} onChange={setTicked}>
          <div className={classes.options} style={{ overflowWrap: 'anywhere' }}>
            {statements.map((statement) => (
              <Checkbox key={statement} color="red" value={statement} label={statement} />
            ))}
          </div>
        </Checkbox.Group>
      )}
      {checkMutation.error && (
        <Alert color="red" role="alert">
          {checkMutation.error.message}
        </Alert>
      )}
      {result && (
        <Code block className={classes.output} role="status" tabIndex={0}>
          {result.errors + result.output}
        </Code>
      )}
      {confirmationText && isChecked && (
        <TextInput
          label={t('action.type', { word: confirmationText })}
          value={confirmation}
          autoComplete="off"
          onChange={(event) => setConfirmation(event.currentTarget.value)}
        />
      )}
      <div className={classes.buttons}>
        <Button variant="default" onClick={onClose}>
          {t('action.no')}
        </Button>
        {isChecked ? (
          <Button
            key="run"
            type="submit"
            color={confirmationText && 'red'}
            loading={run.isPending}
            disabled={!isConfirmed}
          >
            {label}
          </Button>
        ) : (
          <Button
            key="check"
            loading={checkMutation.isPending}
            disabled={!isStated}
            onClick={() => checkMutation.mutate(checkKey)}
          >
            {check?.label}
          </Button>
        )}
      </div>
    </form>
  )
}

interface NodeChoiceProps {
  label: string
  nodes: readonly string[]
  value: string
  onChange: (node: string) => void
  describe?: (node: string) => ReactNode
}

/** Let the user choose one of several nodes. */
export function NodeChoice({ label, nodes, value, onChange, describe }: NodeChoiceProps) {
  if (nodes.length === 1 && value) return null
  return (
    <Radio.Group label={label} value={value} onChange={onChange}>
      <div className={classes.options} style={{ marginTop: 8 }}>
        {nodes.map((node) => (
          <Radio key={node} value={node} label={node} description={describe?.(node)} />
        ))}
      </div>
    </Radio.Group>
  )
}

/** Return the chosen node and its setter. The first node applies while no available node is chosen. */
export function useNodeChoice(nodes: readonly string[]): [string, (node: string) => void] {
  const [chosen, setChosen] = useState('')
  return [nodes.includes(chosen) ? chosen : (nodes[0] ?? ''), setChosen]
}
