import { ActionIcon, Code, CopyButton } from '@mantine/core'
import Copied from '@tabler/icons-react/icons/IconCheck'
import Copy from '@tabler/icons-react/icons/IconCopy'
import { useWords } from '../i18n/format'

/** Something to type on a node, and a button that copies it. */
export function Typed({ text }: { text: string }) {
  const { t } = useWords()
  return (
    <div className="row" style={{ marginTop: 8 }}>
      <Code block tabIndex={0} style={{ flex: 1, minWidth: 0 }}>
        {text}
      </Code>
      <CopyButton value={text}>
        {({ copied, copy }) => (
          <ActionIcon variant="default" size={36} onClick={copy} aria-label={t('offer.copy')}>
            {copied ? <Copied size={18} /> : <Copy size={18} />}
          </ActionIcon>
        )}
      </CopyButton>
    </div>
  )
}
