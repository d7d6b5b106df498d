import { ActionIcon, Code, CopyButton } from '@mantine/core'
import Copied from '@tabler/icons-react/icons/IconCheck'
import Copy from '@tabler/icons-react/icons/IconCopy'
import { useWords } from '../i18n/format'

interface CommandProps {
  about: string
  text: string
}

/** A text to type or to keep elsewhere, ready to copy. */
export function Command({ about, text }: CommandProps) {
  const { t } = useWords()
  return (
    <div>
      <p>{about}</p>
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
              aria-label={t('offer.copy')}
              style={{ position: 'absolute', top: 6, right: 6 }}
            >
              {copied ? <Copied size={16} /> : <Copy size={16} />}
            </ActionIcon>
          )}
        </CopyButton>
      </div>
    </div>
  )
}
