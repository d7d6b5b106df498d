import { ActionIcon, Code, CopyButton } from '@mantine/core'
import IconCheck from '@tabler/icons-react/icons/IconCheck'
import IconCopy from '@tabler/icons-react/icons/IconCopy'
import { useI18n } from '../i18n/format'

/** Show a command to run on a node, with a copy button. */
export function ShellCommand({ text }: { text: string }) {
  const { t } = useI18n()
  return (
    <div className="row" style={{ marginTop: 8 }}>
      <Code
        block
        tabIndex={0}
        style={{ flex: 1, minWidth: 0, whiteSpace: 'pre-wrap', overflowWrap: 'anywhere' }}
      >
        {text}
      </Code>
      <CopyButton value={text}>
        {({ copied, copy }) => (
          <ActionIcon variant="default" size={36} onClick={copy} aria-label={t('action.copy')}>
            {copied ? <IconCheck size={18} /> : <IconCopy size={18} />}
          </ActionIcon>
        )}
      </CopyButton>
    </div>
  )
}
