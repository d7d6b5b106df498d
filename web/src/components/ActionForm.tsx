import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { Alert, Button, Checkbox, Radio, TextInput } from '@mantine/core'
import { keepPreviousData, useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../api/client'
import { type GroupForecast, Operations, WhatIf, type WhatIfResponse } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { accepting, commandOf, type Offer, type Spec, subjectOf } from '../state/actions'
import type { Cluster } from '../state/snapshot'
import { instant, useZone } from '../state/timeZone'
import classes from './ActionForm.module.css'
import { Typed } from './ShellCommand'

interface AskProps {
  cluster: Cluster
  offer: Offer
  /** May the person do it here? Else the page shows the command for somebody who may. */
  allowed: boolean
  begun: (operation: string) => void
  close: () => void
}

/** The question before anything is done, with what would follow. */
export function Ask({ cluster, offer, allowed, begun, close }: AskProps) {
  const { t, said } = useWords()
  const [choice, setChoice] = useState(offer.choices?.[0] ?? '')
  const [reason, setReason] = useState('')
  const [typed, setTyped] = useState('')
  const [when, setWhen] = useState('')
  const zone = useZone()
  const [requestId] = useState(() => crypto.randomUUID()) // a double click is one operation
  const time = offer.time && when && { [offer.time]: timestampFromMs(instant(when, zone)) }
  const [accepted, setAccepted] = useState<readonly string[]>([])
  const spec: Spec = {
    ...offer.spec,
    ...(offer.field && { [offer.field]: choice }),
    ...time,
    ...Object.fromEntries(accepted.map((one) => [one, true])),
  }
  const forecast = useQuery({
    queryKey: ['what-if', cluster.id, offer.name, subjectOf(offer), choice, when, accepted],
    queryFn: () => ask(WhatIf.method.ask, { event: { case: 'operation', value: spec } }, cluster.id),
    refetchInterval: 3000,
    placeholderData: keepPreviousData,
    gcTime: 0,
    retry: false,
  })
  const begin = useMutation({
    mutationFn: () => ask(Operations.method.create, { spec: { ...spec, reason }, requestId }, cluster.id),
    onSuccess: (operation) => begun(operation.metadata?.name ?? ''),
  })
  const subject = subjectOf(offer)
  const danger = offer.typed !== undefined
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        begin.mutate()
      }}
    >
      <p>{t(`offer.${offer.name}Ask`, { name: subject, node: choice })}</p>
      {danger && <Alert color="red">{t(`offer.${offer.name}Danger`, { name: subject })}</Alert>}
      {offer.choices && offer.choices.length > 1 && (
        <Choices
          offer={offer}
          choice={choice}
          choose={(node) => {
            setChoice(node)
            setAccepted([])
          }}
          forecast={forecast.data}
          subject={subject}
        />
      )}
      <Forecast answer={forecast.data} trouble={forecast.error?.message} />
      {needed(accepted, forecast.data?.needs).map((one) => (
        <Checkbox
          key={one}
          color="red"
          label={t(`offer.${one}`, { node: choice })}
          checked={accepted.includes(one)}
          onChange={(event) => setAccepted(accepting(accepted, one, event.currentTarget.checked))}
        />
      ))}
      {allowed ? (
        <>
          {offer.time && (
            <TextInput
              type="datetime-local"
              label={t(`offer.${offer.time}`)}
              description={t(`offer.${offer.time}Hint`, { zone })}
              value={when}
              onChange={(event) => setWhen(event.currentTarget.value)}
            />
          )}
          <TextInput
            label={t('offer.reason')}
            placeholder={t('offer.reasonHint')}
            value={reason}
            maxLength={256}
            onChange={(event) => setReason(event.currentTarget.value)}
          />
          {danger && (
            <TextInput
              label={t('offer.type', { word: offer.typed })}
              value={typed}
              autoComplete="off"
              onChange={(event) => setTyped(event.currentTarget.value)}
            />
          )}
          {begin.error && (
            <Alert color="red" role="alert">
              {said(begin.error.message)}
            </Alert>
          )}
          <div className={classes.buttons}>
            <Button variant="default" onClick={close}>
              {t('offer.no')}
            </Button>
            <Button
              type="submit"
              color={danger ? 'red' : undefined}
              loading={begin.isPending}
              disabled={forecast.data?.refused || (danger && typed.trim() !== offer.typed)}
            >
              {t(`offer.${offer.name}`)}
            </Button>
          </div>
        </>
      ) : (
        <Command text={commandOf(spec)} />
      )}
    </form>
  )
}

/** What has been accepted, and what the cluster asks for next. */
function needed(accepted: readonly string[], next = ''): readonly string[] {
  return !next || accepted.includes(next) ? accepted : [...accepted, next]
}

interface ChoicesProps {
  offer: Offer
  choice: string
  choose: (choice: string) => void
  forecast?: WhatIfResponse
  subject: string
}

/** Where to, or what of it; beside each node what speaks against it. */
function Choices({ offer, choice, choose, forecast, subject }: ChoicesProps) {
  const { t, said } = useWords()
  const about = forecast?.groups.find((one) => one.name === subject)
  return (
    <Radio.Group label={t(`offer.${offer.field}`)} value={choice} onChange={choose}>
      <div className={classes.choices}>
        {offer.choices?.map((one) => {
          const against = about?.obstacles[one] || about?.gates[one]
          return (
            <Radio
              key={one}
              value={one}
              label={one || t(`offer.${offer.field}Any`)}
              description={against && <span className="warn">{said(against)}</span>}
            />
          )
        })}
      </div>
    </Radio.Group>
  )
}

/** What would follow, as the cluster itself foresees it. */
function Forecast({ answer, trouble }: { answer?: WhatIfResponse; trouble?: string }) {
  const { t, said } = useWords()
  if (!answer)
    return (
      <p className="quiet small">
        {trouble ? t('offer.unforeseen', { why: said(trouble) }) : t('frame.loading')}
      </p>
    )
  if (answer.refused)
    return (
      <Alert color="orange" title={t('offer.refused')}>
        {said(answer.message)}
      </Alert>
    )
  return (
    <div className={classes.forecast} aria-live="polite">
      <b>{t('offer.then')}</b>
      {answer.message && <p>{said(answer.message)}</p>}
      {answer.groups.map((group) => (
        <Change key={group.name} group={group} />
      ))}
      {!answer.groups.length && !answer.message && <p>{t('offer.nothingMoves')}</p>}
    </div>
  )
}

function Change({ group }: { group: GroupForecast }) {
  const { t, said, duration } = useWords()
  const moves = group.node !== group.target
  const times = [
    group.expected && t('offer.expected', { time: duration(group.expected) }),
    group.longest && t('offer.longest', { time: duration(group.longest) }),
  ].filter(Boolean)
  return (
    <div>
      <p>
        <b>{group.name}</b>{' '}
        {moves
          ? `${group.node || t('overview.nobody')} → ${group.target || t('overview.nobody')}`
          : t('offer.stays', { node: group.node || t('overview.nobody') })}
      </p>
      {moves && times.length > 0 && <p>{t('offer.outage', { times: times.join(', ') })}</p>}
      {group.reason && <p className={moves && group.target ? undefined : 'warn'}>{said(group.reason)}</p>}
      {group.alone && group.target && <p className="warn">{t('offer.alone', { why: said(group.alone) })}</p>}
    </div>
  )
}

/** For somebody who may not do it here. */
function Command({ text }: { text: string }) {
  const { t } = useWords()
  return (
    <div>
      <p>{t('offer.command')}</p>
      <Typed text={text} />
    </div>
  )
}
