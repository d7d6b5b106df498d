import { ActionIcon, Code, CopyButton } from '@mantine/core'
import IconCheck from '@tabler/icons-react/icons/IconCheck'
import IconCopy from '@tabler/icons-react/icons/IconCopy'
import { useI18n } from '../i18n/format'

interface CodeBlockProps {
  description: string
  text: string
}

/** Show a command or other text with a description and a copy button. */
export function CodeBlock({ description, text }: CodeBlockProps) {
  const { t } = useI18n()
  return (
    <div>
      <p>{description}</p>
      <div style={{ position: 'relative', marginTop: 8 }}>
        <Code block mah={420} pr={48} style={{ overflow: 'auto', whiteSpace: 'pre-wrap' }} tabIndex={0}>
          {text}
        </Code>
        <CopyButton value={text}>
          {({ copied, copy }) => (
            <ActionIcon
              variant="default"
              size={32}
              onClick={copy}
              aria-label={t('action.copy')}
              style={{ position: 'absolute', top: 6, right: 6 }}
            >
              {copied ? <IconCheck size={16} /> : <IconCopy size={16} />}
            </ActionIcon>
          )}
        </CopyButton>
      </div>
    </div>
  )
}
