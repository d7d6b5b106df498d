import { Button, Menu } from '@mantine/core'
import IconDownload from '@tabler/icons-react/icons/IconDownload'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { type File, Past } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useTimeZone } from '../../state/timeZone'

const FORMATS = [
  ['xlsx', 'Excel'],
  ['csv', 'CSV'],
  ['json', 'JSON'],
] as const

interface ExportMenuProps {
  /** Return the request of the current search. */
  getRequest: () => Parameters<
    typeof rpc<typeof Past.method.events.input, typeof Past.method.events.output>
  >[1]
  onError: (error: Error) => void
}

/** Offer a file from the manager as a download. */
export function saveFile(file: File) {
  const url = URL.createObjectURL(new Blob([file.data as Uint8Array<ArrayBuffer>], { type: file.type }))
  Object.assign(document.createElement('a'), { href: url, download: file.name }).click()
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}

/** Offer the results of a search as a file download. */
export function ExportMenu({ getRequest, onError }: ExportMenuProps) {
  const { t, language } = useI18n()
  const timeZone = useTimeZone()
  const [busy, setBusy] = useState(false)
  const download = async (format: string) => {
    setBusy(true)
    try {
      saveFile(await rpc(Past.method.export, { search: getRequest(), format, timeZone, language }))
    } catch (error) {
      onError(error as Error)
    } finally {
      setBusy(false)
    }
  }
  return (
    <Menu position="bottom-end">
      <Menu.Target>
        <Button variant="default" leftSection={<IconDownload size={16} aria-hidden />} loading={busy}>
          {t('history.export')}
        </Button>
      </Menu.Target>
      <Menu.Dropdown>
        {FORMATS.map(([format, name]) => (
          <Menu.Item key={format} onClick={() => download(format)}>
            {name}
          </Menu.Item>
        ))}
      </Menu.Dropdown>
    </Menu>
  )
}
