import { durationFromMs, timestampFromMs } from '@bufbuild/protobuf/wkt'
import { Alert, Button, Checkbox, Radio, TextInput } from '@mantine/core'
import { keepPreviousData, useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../api/client'
import { type GroupForecast, Operations, WhatIf, type WhatIfResponse } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import {
  type Action,
  explainRefusal,
  getActionSubject,
  JOB_WAIT_MINUTES,
  movesScheduledJobs,
  type OperationInit,
  setRiskAccepted,
  toArguments,
} from '../state/actions'
import { displayName } from '../state/displayName'
import { chooseCommandNode } from '../state/recovery'
import { getGroupViews } from '../state/servers'
import type { Cluster } from '../state/snapshot'
import { useTasks } from '../state/tasks'
import { parseLocalTime, useTimeZone } from '../state/timeZone'
import classes from './ActionForm.module.css'
import { GroupName } from './GroupName'
import { reportFailure } from './recovery/reportFailure'

interface ActionFormProps {
  cluster: Cluster
  action: Action
  /** True if the user may create the operation. Otherwise the form requests a task, which needs approval. */
  allowed: boolean
  onStarted: (operation: string) => void
  onClose: () => void
}

/** Ask for confirmation of an action, and show its predicted effects. */
export function ActionForm({ cluster, action, allowed, onStarted, onClose }: ActionFormProps) {
  const { t } = useI18n()
  const [choice, setChoice] = useState(action.choices?.[0] ?? '')
  const [reason, setReason] = useState('')
  const [confirmation, setConfirmation] = useState('')
  const [scheduledTime, setScheduledTime] = useState('')
  const zone = useTimeZone()
  const [requestId] = useState(() => crypto.randomUUID()) // A double click must create only one operation.
  const time = action.time &&
    scheduledTime && { [action.time]: timestampFromMs(parseLocalTime(scheduledTime, zone)) }
  const [accepted, setAccepted] = useState<readonly string[]>([])
  const spec: OperationInit = {
    ...action.spec,
    ...(action.field && { [action.field]: choice }),
    ...time,
    ...Object.fromEntries(accepted.map((risk) => [risk, true])),
  }
  const forecast = useQuery({
    queryKey: ['what-if', cluster.id, action.name, getActionSubject(action), choice, scheduledTime, accepted],
    queryFn: () => rpc(WhatIf.method.ask, { event: { case: 'operation', value: spec } }, cluster.id),
    refetchInterval: 3000,
    placeholderData: keepPreviousData,
    gcTime: 0,
    retry: false,
  })
  const [waitsForJobs, setWaitsForJobs] = useState(true)
  const hasJobs = movesScheduledJobs(spec, getGroupViews(cluster))
  const jobWait = hasJobs && waitsForJobs ? durationFromMs(JOB_WAIT_MINUTES * 60_000) : undefined
  const startMutation = useMutation({
    mutationFn: () =>
      rpc(Operations.method.create, { spec: { ...spec, reason, jobWait }, requestId }, cluster.id),
    onSuccess: (operation) => onStarted(operation.metadata?.name ?? ''),
  })
  const subject = getActionSubject(action)
  const isGroup = Boolean(action.targetGroup || action.spec.group) // A node can have the name of a group.
  const name = isGroup ? displayName(subject, cluster.groups.get(subject)?.labels) : subject
  const tasks = useTasks(cluster.id)
  const taskNode = chooseCommandNode(cluster, spec.node)
  const requestTask = () => {
    onClose()
    const title = `${t(`action.${action.name}`)}: ${subject}`
    tasks.run({ node: taskNode, title, arguments: toArguments({ ...spec, reason }) }).catch(reportFailure)
  }
  const isDangerous = action.confirmationText !== undefined
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        if (allowed) startMutation.mutate()
        else requestTask()
      }}
    >
      <p>{t(`action.${action.name}Description`, { name, node: choice })}</p>
      {isDangerous && <Alert color="red">{t(`action.${action.name}Danger`, { name })}</Alert>}
      {action.choices && (action.choices.length > 1 || isDangerous) && (
        <ChoiceList
          action={action}
          choice={choice}
          onSelect={(node) => {
            setChoice(node)
            setAccepted([])
          }}
          forecast={forecast.data}
          subject={subject}
        />
      )}
      <Forecast cluster={cluster.id} response={forecast.data} error={forecast.error?.message} />
      {getRisksToShow(accepted, forecast.data?.needs).map((risk) => (
        <Checkbox
          key={risk}
          color="red"
          label={t(`action.${risk}`, { node: choice })}
          description={t(`action.${risk}Hint`, { node: choice })}
          checked={accepted.includes(risk)}
          onChange={(event) => setAccepted(setRiskAccepted(accepted, risk, event.currentTarget.checked))}
        />
      ))}
      {hasJobs && (
        <Checkbox
          label={t('action.jobWait')}
          description={t('action.jobWaitHint', { minutes: JOB_WAIT_MINUTES })}
          checked={waitsForJobs}
          onChange={(event) => setWaitsForJobs(event.currentTarget.checked)}
        />
      )}
      {action.time && (
        <TextInput
          type="datetime-local"
          label={t(`action.${action.time}`)}
          description={t(`action.${action.time}Hint`, { zone })}
          value={scheduledTime}
          onChange={(event) => setScheduledTime(event.currentTarget.value)}
        />
      )}
      <TextInput
        label={t('action.reason')}
        placeholder={t('action.reasonHint')}
        value={reason}
        maxLength={256}
        onChange={(event) => setReason(event.currentTarget.value)}
      />
      {isDangerous && (
        <TextInput
          label={t('action.type', { word: action.confirmationText })}
          value={confirmation}
          autoComplete="off"
          onChange={(event) => setConfirmation(event.currentTarget.value)}
        />
      )}
      {!allowed && <p className="quiet small">{t('action.approval')}</p>}
      {startMutation.error && (
        <Alert color="red" role="alert">
          {startMutation.error.message}
        </Alert>
      )}
      <div className={classes.buttons}>
        <Button variant="default" onClick={onClose}>
          {t('action.no')}
        </Button>
        <Button
          type="submit"
          color={isDangerous ? 'red' : undefined}
          loading={startMutation.isPending}
          disabled={
            forecast.data?.refused || (isDangerous && confirmation.trim() !== action.confirmationText)
          }
        >
          {t(`action.${action.name}`)}
        </Button>
      </div>
    </form>
  )
}

/** Return the risks accepted so far, followed by the next one that the cluster requires. */
function getRisksToShow(accepted: readonly string[], next = ''): readonly string[] {
  return !next || accepted.includes(next) ? accepted : [...accepted, next]
}

interface ChoiceListProps {
  action: Action
  choice: string
  onSelect: (choice: string) => void
  forecast?: WhatIfResponse
  subject: string
}

/** Let the user choose the target of the action, and show any obstacle next to each node. */
function ChoiceList({ action, choice, onSelect, forecast, subject }: ChoiceListProps) {
  const { t } = useI18n()
  const groupForecast = forecast?.groups.find((group) => group.name === subject)
  return (
    <Radio.Group label={t(`action.${action.field}`)} value={choice} onChange={onSelect}>
      <div className={classes.choices}>
        {action.choices?.map((option) => {
          const obstacle = groupForecast?.obstacles[option] || groupForecast?.gates[option]
          return (
            <Radio
              key={option}
              value={option}
              label={option || t(`action.${action.field}Any`)}
              description={obstacle && <span className="warn">{obstacle}</span>}
            />
          )
        })}
      </div>
    </Radio.Group>
  )
}

/** Show the effects of the action as the cluster predicts them. */
function Forecast({
  cluster,
  response,
  error,
}: {
  cluster: string
  response?: WhatIfResponse
  error?: string
}) {
  const { t } = useI18n()
  if (!response)
    return (
      <p className="quiet small">{error ? t('action.noForecast', { why: error }) : t('layout.loading')}</p>
    )
  if (response.refused)
    return (
      <Alert color="orange" title={t(response.needs ? 'action.needsConsent' : 'action.refused')}>
        {explainRefusal(response)}
      </Alert>
    )
  return (
    <div className={classes.forecast} aria-live="polite">
      <b>{t('action.effects')}</b>
      {response.message && <p>{response.message}</p>}
      {response.groups.map((group) => (
        <GroupChange key={group.name} cluster={cluster} group={group} />
      ))}
      {!response.groups.length && !response.message && <p>{t('action.nothingMoves')}</p>}
    </div>
  )
}

function GroupChange({ cluster, group }: { cluster: string; group: GroupForecast }) {
  const { t, duration } = useI18n()
  const moves = group.node !== group.target
  return (
    <div>
      <p>
        <b>
          <GroupName cluster={cluster} group={group.name} />
        </b>{' '}
        {moves
          ? `${group.node || t('overview.noNode')} → ${group.target || t('overview.noNode')}`
          : t('action.stays', { node: group.node || t('overview.noNode') })}
      </p>
      {moves && group.expected && <p>{t('action.expected', { time: duration(group.expected) })}</p>}
      {moves && group.longest && duration(group.longest) !== duration(group.expected) && (
        <p className="quiet small">{t('action.longest', { time: duration(group.longest) })}</p>
      )}
      {group.reason && <p className={moves && group.target ? undefined : 'warn'}>{group.reason}</p>}
      {group.differences && (
        <Alert color="red">
          {t('differences.moveWarning', { node: group.target, why: group.differences })}
        </Alert>
      )}
      {group.alone && group.target && <p className="warn">{t('action.alone', { why: group.alone })}</p>}
    </div>
  )
}
