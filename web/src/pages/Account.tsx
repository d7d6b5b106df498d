import { Alert, Button, PasswordInput, Select, Title } from '@mantine/core'
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../api/client'
import { Panel } from '../components/Panel'
import { Own, type Session } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { usePasswordRule } from '../state/passwordRule'
import { useUpdateVisitor, useVisitor } from '../state/visitor'
import classes from './Account.module.css'
import { DesktopNotificationPanel } from './account/DesktopNotificationPanel'
import { SecondFactorPanel } from './account/SecondFactorPanel'

/** Render the user's own account: time zone, password, second factor and active sessions. */
export default function Account() {
  const { name, oidc } = useVisitor()
  return (
    <div className="stack" style={{ maxWidth: 760 }}>
      <Title order={1} size="h3">
        {name}
      </Title>
      <TimeZonePanel />
      <DesktopNotificationPanel />
      {!oidc && <PasswordPanel />}
      <SecondFactorPanel />
      <SessionsPanel />
    </div>
  )
}

function TimeZonePanel() {
  const { t, fullTime } = useI18n()
  const { preferences } = useVisitor()
  const updateVisitor = useUpdateVisitor()
  const mutation = useMutation({
    mutationFn: (timeZone: string) =>
      rpc(Own.method.set, { language: preferences?.language, theme: preferences?.theme, timeZone }),
    onSuccess: updateVisitor,
  })
  return (
    <Panel title={t('account.zone')}>
      <Select
        aria-label={t('account.zone')}
        description={fullTime(Date.now())}
        data={Intl.supportedValuesOf('timeZone')}
        value={preferences?.timeZone || null}
        placeholder={t('account.browser', { zone: Intl.DateTimeFormat().resolvedOptions().timeZone })}
        onChange={(value) => mutation.mutate(value ?? '')}
        searchable
        clearable
        limit={80}
        error={mutation.error?.message}
      />
    </Panel>
  )
}

function PasswordPanel() {
  const rule = usePasswordRule()
  const { t } = useI18n()
  const [oldPassword, setOldPassword] = useState('')
  const [newPassword, setNewPassword] = useState('')
  const mutation = useMutation({
    mutationFn: () => rpc(Own.method.changePassword, { old: oldPassword, new: newPassword }),
    onSuccess: () => {
      setOldPassword('')
      setNewPassword('')
    },
  })
  return (
    <Panel title={t('account.password')}>
      <form
        className={classes.form}
        onSubmit={(event) => {
          event.preventDefault()
          mutation.mutate()
        }}
      >
        <PasswordInput
          label={t('account.old')}
          value={oldPassword}
          onChange={(event) => setOldPassword(event.currentTarget.value)}
          autoComplete="current-password"
        />
        <PasswordInput
          label={t('account.new')}
          value={newPassword}
          onChange={(event) => setNewPassword(event.currentTarget.value)}
          autoComplete="new-password"
        />
        <Button type="submit" loading={mutation.isPending} disabled={!oldPassword || !newPassword}>
          {t('account.change')}
        </Button>
      </form>
      <p className="quiet small" style={{ marginTop: 8 }}>
        {rule.description}
      </p>
      {mutation.error && (
        <Alert color="red" mt="sm" role="alert">
          {mutation.error.message}
        </Alert>
      )}
      {mutation.isSuccess && (
        <Alert color="green" mt="sm" role="status">
          {t('account.changed')}
        </Alert>
      )}
    </Panel>
  )
}

const SESSIONS_KEY = ['sessions']

function SessionsPanel() {
  const { t, time, fullTime } = useI18n()
  const queryClient = useQueryClient()
  const sessions = useQuery({ queryKey: SESSIONS_KEY, queryFn: () => rpc(Own.method.listSessions, {}) }).data
  const endSession = useMutation({
    mutationFn: (id: string) => rpc(Own.method.endSession, { id }),
    onSuccess: (remaining) => queryClient.setQueryData(SESSIONS_KEY, remaining),
  })
  const others = sessions?.sessions.filter((session) => !session.current) ?? []
  const describeSession = (session: Session) =>
    [describeUserAgent(session.browser), session.address].filter(Boolean).join(' · ')
  return (
    <Panel
      title={t('account.sessions')}
      aside={
        others.length > 1 && (
          <Button size="compact-sm" variant="default" onClick={() => endSession.mutate('')}>
            {t('account.endAll')}
          </Button>
        )
      }
    >
      <ul className={classes.sessions}>
        {sessions?.sessions.map((session) => (
          <li key={session.id}>
            <span>
              <b>{describeSession(session)}</b>
              <span className="quiet small" title={fullTime(session.created)}>
                {session.current
                  ? t('account.currentSession')
                  : t('account.seen', { time: time(session.seen) })}
              </span>
            </span>
            {!session.current && (
              <Button size="compact-sm" variant="default" onClick={() => endSession.mutate(session.id)}>
                {t('account.end')}
              </Button>
            )}
          </li>
        ))}
      </ul>
    </Panel>
  )
}

/** Shorten a User-Agent header to a text such as "Firefox, Windows". */
function describeUserAgent(userAgent: string): string {
  const browser = /(Edg|Firefox|Chrome|Safari)/.exec(userAgent)?.[1]?.replace('Edg', 'Edge')
  const system = /(Windows|Android|iPhone|iPad|Mac OS X|Linux)/.exec(userAgent)?.[1]
  return [browser, system].filter(Boolean).join(', ') || userAgent.slice(0, 40)
}
