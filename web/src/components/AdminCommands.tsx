import { Select } from '@mantine/core'
import { useState } from 'react'
import { useI18n } from '../i18n/format'
import { Panel } from './Panel'
import { ShellCommand } from './ShellCommand'

/**
 * Show the commands for tasks that require an administrator certificate and run on a node. The keys of
 * `commands` are text keys in `cli`.
 */
export function AdminCommands({ commands }: { commands: Record<string, string> }) {
  const { t } = useI18n()
  const names = Object.keys(commands)
  const [name, setName] = useState(names[0] ?? '')
  return (
    <Panel title={t('cli.title')}>
      <Select
        label={t('cli.what')}
        data={names.map((value) => ({ value, label: t(`cli.${value}`) }))}
        value={name}
        onChange={(value) => value && setName(value)}
        allowDeselect={false}
      />
      <ShellCommand text={commands[name] ?? ''} />
    </Panel>
  )
}
