import { ActionIcon } from '@mantine/core'
import IconHelp from '@tabler/icons-react/icons/IconHelp'
import { useLocation } from 'wouter'
import { useI18n } from '../i18n/format'
import { findPage } from '../pages'
import { helpUrl } from '../state/help'

/** Render a link to the section of the manual that describes the current page. */
export function HelpButton() {
  const { t, language } = useI18n()
  const [path] = useLocation()
  return (
    <ActionIcon
      component="a"
      href={helpUrl(findPage(path)?.help ?? 'manager', language)}
      target="_blank"
      variant="subtle"
      color="gray"
      size={34}
      visibleFrom="sm"
      aria-label={t('layout.pageHelp')}
      title={t('layout.pageHelp')}
    >
      <IconHelp size={20} />
    </ActionIcon>
  )
}
