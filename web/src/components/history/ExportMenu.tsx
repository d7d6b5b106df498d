import { Button, Menu } from '@mantine/core'
import Download from '@tabler/icons-react/icons/IconDownload'
import { useState } from 'react'
import { ask } from '../../api/client'
import { Past } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { useZone } from '../../state/timeZone'

const FORMATS = [
  ['xlsx', 'Excel'],
  ['csv', 'CSV'],
  ['json', 'JSON'],
] as const

interface ExportProps {
  /** The search, as it is asked. */
  search: () => Parameters<typeof ask<typeof Past.method.events.input, typeof Past.method.events.output>>[1]
  failed: (error: Error) => void
}

/** What a search found, as a file. */
export function Export({ search, failed }: ExportProps) {
  const { t, language } = useWords()
  const timeZone = useZone()
  const [busy, setBusy] = useState(false)
  const load = async (format: string) => {
    setBusy(true)
    try {
      const file = await ask(Past.method.export, { search: search(), format, timeZone, language })
      const url = URL.createObjectURL(new Blob([file.data as Uint8Array<ArrayBuffer>], { type: file.type }))
      Object.assign(document.createElement('a'), { href: url, download: file.name }).click()
      setTimeout(() => URL.revokeObjectURL(url), 60_000)
    } catch (error) {
      failed(error as Error)
    } finally {
      setBusy(false)
    }
  }
  return (
    <Menu position="bottom-end">
      <Menu.Target>
        <Button variant="default" leftSection={<Download size={16} aria-hidden />} loading={busy}>
          {t('past.export')}
        </Button>
      </Menu.Target>
      <Menu.Dropdown>
        {FORMATS.map(([format, name]) => (
          <Menu.Item key={format} onClick={() => load(format)}>
            {name}
          </Menu.Item>
        ))}
      </Menu.Dropdown>
    </Menu>
  )
}
