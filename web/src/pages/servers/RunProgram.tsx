import { TextInput } from '@mantine/core'
import { useState } from 'react'
import { TaskButton } from '../../components/recovery/TaskButton'
import { useI18n } from '../../i18n/format'

/** Offer to run a shell command on `node`. The task runs on `server`, because an observer takes no tasks. */
export function RunProgram({ cluster, server, node }: { cluster: string; server: string; node: string }) {
  const { t } = useI18n()
  const [command, setCommand] = useState('')
  const [user, setUser] = useState('root')
  return (
    <TaskButton
      cluster={cluster}
      node={server}
      label={t('servers.run')}
      title={t('servers.runTitle', { node })}
      command={['node', 'exec', '--timeout=10m', `--user=${user.trim()}`, node, '--', 'sh', '-c', command]}
      incomplete={!command.trim() || !user.trim()}
      button={{ size: 'sm' }}
    >
      <p>{t('servers.runHint')}</p>
      <TextInput
        label={t('servers.runCommand')}
        placeholder="systemctl start backup-agent"
        value={command}
        onChange={(event) => setCommand(event.currentTarget.value)}
        spellCheck={false}
        autoCapitalize="none"
        data-autofocus
      />
      <TextInput
        label={t('servers.runUser')}
        value={user}
        onChange={(event) => setUser(event.currentTarget.value)}
        autoCapitalize="none"
      />
    </TaskButton>
  )
}
