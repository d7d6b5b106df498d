import { Button, Checkbox, PasswordInput, Radio, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { type ChangeEvent, useState } from 'react'
import { Panel } from '../../components/Panel'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { useTasks } from '../../state/tasks'
import { listVirtualNodes } from '../../state/virtualNodes'
import { useAdminServer } from './hooks'
import PolicyChange from './PolicyChange'
import { Failure, JobPage, ServerNote } from './parts'
import classes from './Servers.module.css'

/** The policies, each with the name that its texts use. */
const POLICIES = { safe: 'safe', gateway: 'gateway', arbiter: 'arbiter', 'alone-allowed': 'aloneAllowed' }
const CONFIRMATIONS: Record<string, string> = {
  gateway: 'policy.confirmGateway',
  'alone-allowed': 'policy.confirmAlone',
}
const NO_SETTINGS = { router: '', storage: '', endpoint: '', region: '', accessKey: '', secretKey: '' }

/** Change the policy of a two-node cluster. */
export default function PolicyPage({ cluster }: { cluster: string }) {
  const { t } = useI18n()
  return (
    <JobPage id={cluster} title={t('policy.title')}>
      {(found) => (
        <>
          <PolicyChange cluster={found} />
          {found.view?.policy ? (
            <PolicyForm cluster={found} present={found.view.policy} />
          ) : (
            <p>{t('policy.majority')}</p>
          )}
        </>
      )}
    </JobPage>
  )
}

function PolicyForm({ cluster, present }: { cluster: Cluster; present: string }) {
  const { t } = useI18n()
  const [policy, setPolicy] = useState(present)
  const [settings, setSettings] = useState(NO_SETTINGS)
  const [isConfirmed, setConfirmed] = useState(false)
  const server = useAdminServer(cluster)
  const tasks = useTasks(cluster.id)
  const bind = (name: keyof typeof NO_SETTINGS) => ({
    label: t(`policy.${name}`),
    value: settings[name],
    autoComplete: 'off',
    onChange: (event: ChangeEvent<HTMLInputElement>) =>
      setSettings({ ...settings, [name]: event.currentTarget.value.trim() }),
  })
  const isBucket = policy === 'arbiter' && settings.storage.startsWith('s3://')
  const virtualNodes = policy === 'gateway' ? listVirtualNodes(cluster) : ''
  const options = Object.entries({
    '--router': policy === 'gateway' && settings.router,
    '--arbiter': policy === 'arbiter' && settings.storage,
    '--arbiter-endpoint': isBucket && settings.endpoint,
    '--arbiter-region': isBucket && settings.region,
    '--arbiter-credentials': isBucket && 'credentials',
  }).flatMap(([option, value]) => (value ? [option, value] : []))
  const credentials = `aws_access_key_id = ${settings.accessKey}\naws_secret_access_key = ${settings.secretKey}\n`
  const change = useMutation({
    mutationFn: () =>
      tasks.run({
        node: server,
        title: t('policy.change'),
        arguments: [
          'cluster',
          'policy',
          'set',
          policy,
          '--yes',
          ...(virtualNodes ? ['--accept-loss'] : []),
          ...options,
        ],
        files: isBucket ? { credentials: new TextEncoder().encode(credentials) } : undefined,
      }),
  })
  const confirmation = virtualNodes ? 'policy.confirmVirtual' : CONFIRMATIONS[policy]
  const isChanged = options.length > 0 || (policy !== present && policy !== 'arbiter')
  return (
    <Panel title={t('policy.question')}>
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault()
          change.mutate()
        }}
      >
        <Radio.Group
          aria-label={t('policy.title')}
          value={policy}
          onChange={(value) => {
            setPolicy(value)
            setConfirmed(false)
          }}
        >
          {Object.entries(POLICIES).map(([value, key]) => (
            <Radio
              key={value}
              mt={10}
              value={value}
              label={
                <>
                  {t(`policy.${key}`)} <span className="quiet">({value})</span>{' '}
                  {value === present && <b>{t('policy.present')}</b>}
                </>
              }
              description={t(`policy.${key}Hint`)}
            />
          ))}
        </Radio.Group>
        {policy === 'gateway' && <TextInput {...bind('router')} description={t('policy.routerHint')} />}
        {policy === 'arbiter' && <TextInput {...bind('storage')} description={t('policy.storageHint')} />}
        {isBucket && (
          <div className={classes.fields}>
            <TextInput {...bind('endpoint')} placeholder="https://s3.example.com" />
            <TextInput {...bind('region')} />
            <TextInput {...bind('accessKey')} />
            <PasswordInput {...bind('secretKey')} />
          </div>
        )}
        <Failure text={virtualNodes && t('policy.virtualRisk', { names: virtualNodes })} />
        {confirmation && (
          <Checkbox
            label={t(confirmation)}
            checked={isConfirmed}
            onChange={(event) => setConfirmed(event.currentTarget.checked)}
          />
        )}
        <p className="quiet small">{t('policy.note')}</p>
        <Failure text={change.error?.message} />
        <div className="row wrap">
          <Button
            type="submit"
            loading={change.isPending}
            disabled={!server || !isChanged || (confirmation !== undefined && !isConfirmed)}
          >
            {t('policy.change')}
          </Button>
          <ServerNote server={server} />
        </div>
      </form>
    </Panel>
  )
}
