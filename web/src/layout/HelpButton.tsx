import { ActionIcon, Menu } from '@mantine/core'
import IconHelp from '@tabler/icons-react/icons/IconHelp'
import { useLocation } from 'wouter'
import { useI18n } from '../i18n/format'
import { findPage } from '../pages'
import { helpUrl } from '../state/help'

function usePageHelpUrl(): string {
  const { language } = useI18n()
  const [path] = useLocation()
  return helpUrl(findPage(path)?.help ?? 'manager', language)
}

/** Render a link to the section of the manual that describes the current page. */
export function HelpButton() {
  const { t } = useI18n()
  return (
    <ActionIcon
      component="a"
      href={usePageHelpUrl()}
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

/** Render the same link for a phone, whose header has no space for the button. */
export function HelpMenuItem() {
  const { t } = useI18n()
  return (
    <Menu.Item
      component="a"
      href={usePageHelpUrl()}
      target="_blank"
      hiddenFrom="sm"
      leftSection={<IconHelp size={16} />}
    >
      {t('layout.pageHelp')}
    </Menu.Item>
  )
}
