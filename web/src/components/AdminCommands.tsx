import { Select } from '@mantine/core'
import { useState } from 'react'
import { useI18n } from '../i18n/format'
import { Panel } from './Panel'
import { ShellCommand } from './ShellCommand'

/** What only an administrator's certificate may do: the command to type on a node. `commands`: by the name of its text. */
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
