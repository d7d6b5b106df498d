import { Alert, Button, PasswordInput, Select, Title } from '@mantine/core'
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../api/client'
import { Panel } from '../components/Panel'
import { Own, type Session } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { useBecome, useVisitor } from '../state/visitor'
import classes from './Account.module.css'

/** The person's own account: how times are written, the password, and where somebody is logged in. */
export default function Account() {
  const { name } = useVisitor()
  return (
    <div className="stack" style={{ maxWidth: 760 }}>
      <Title order={1} size="h3">
        {name}
      </Title>
      <Zone />
      <Password />
      <Sessions />
    </div>
  )
}

function Zone() {
  const { t, said, fullTime } = useWords()
  const { preferences } = useVisitor()
  const become = useBecome()
  const wish = useMutation({
    mutationFn: (timeZone: string) =>
      ask(Own.method.set, { language: preferences?.language, theme: preferences?.theme, timeZone }),
    onSuccess: become,
  })
  return (
    <Panel title={t('account.zone')}>
      <Select
        aria-label={t('account.zone')}
        description={fullTime(Date.now())}
        data={Intl.supportedValuesOf('timeZone')}
        value={preferences?.timeZone || null}
        placeholder={t('account.browser', { zone: Intl.DateTimeFormat().resolvedOptions().timeZone })}
        onChange={(value) => wish.mutate(value ?? '')}
        searchable
        clearable
        limit={80}
        error={wish.error && said(wish.error.message)}
      />
    </Panel>
  )
}

function Password() {
  const { t, said } = useWords()
  const [old, setOld] = useState('')
  const [wanted, setWanted] = useState('')
  const change = useMutation({
    mutationFn: () => ask(Own.method.changePassword, { old, new: wanted }),
    onSuccess: () => {
      setOld('')
      setWanted('')
    },
  })
  return (
    <Panel title={t('account.password')}>
      <form
        className={classes.form}
        onSubmit={(event) => {
          event.preventDefault()
          change.mutate()
        }}
      >
        <PasswordInput
          label={t('account.old')}
          value={old}
          onChange={(event) => setOld(event.currentTarget.value)}
          autoComplete="current-password"
        />
        <PasswordInput
          label={t('account.new')}
          value={wanted}
          onChange={(event) => setWanted(event.currentTarget.value)}
          autoComplete="new-password"
        />
        <Button type="submit" loading={change.isPending} disabled={!old || !wanted}>
          {t('account.change')}
        </Button>
      </form>
      {change.error && (
        <Alert color="red" mt="sm" role="alert">
          {said(change.error.message)}
        </Alert>
      )}
      {change.isSuccess && (
        <Alert color="green" mt="sm" role="status">
          {t('account.changed')}
        </Alert>
      )}
    </Panel>
  )
}

const SESSIONS = ['sessions']

function Sessions() {
  const { t, time, fullTime } = useWords()
  const queries = useQueryClient()
  const sessions = useQuery({ queryKey: SESSIONS, queryFn: () => ask(Own.method.listSessions, {}) }).data
  const end = useMutation({
    mutationFn: (id: string) => ask(Own.method.endSession, { id }),
    onSuccess: (left) => queries.setQueryData(SESSIONS, left),
  })
  const others = sessions?.sessions.filter((one) => !one.current) ?? []
  const about = (one: Session) => [named(one.browser), one.address].filter(Boolean).join(' · ')
  return (
    <Panel
      title={t('account.sessions')}
      aside={
        others.length > 1 && (
          <Button size="compact-sm" variant="default" onClick={() => end.mutate('')}>
            {t('account.endAll')}
          </Button>
        )
      }
    >
      <ul className={classes.sessions}>
        {sessions?.sessions.map((one) => (
          <li key={one.id}>
            <span>
              <b>{about(one)}</b>
              <span className="quiet small" title={fullTime(one.created)}>
                {one.current ? t('account.this') : t('account.seen', { time: time(one.seen) })}
              </span>
            </span>
            {!one.current && (
              <Button size="compact-sm" variant="default" onClick={() => end.mutate(one.id)}>
                {t('account.end')}
              </Button>
            )}
          </li>
        ))}
      </ul>
    </Panel>
  )
}

/** "Firefox, Windows" of the long line that a browser sends. */
function named(agent: string): string {
  const browser = /(Edg|Firefox|Chrome|Safari)/.exec(agent)?.[1]?.replace('Edg', 'Edge')
  const system = /(Windows|Android|iPhone|iPad|Mac OS X|Linux)/.exec(agent)?.[1]
  return [browser, system].filter(Boolean).join(', ') || agent.slice(0, 40)
}
