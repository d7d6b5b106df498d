// The language and theme toggles. The choice is stored in the browser, and also in the account if a user is
// logged in.
import { ActionIcon, Button, useComputedColorScheme, useMantineColorScheme } from '@mantine/core'
import IconMoon from '@tabler/icons-react/icons/IconMoon'
import IconSun from '@tabler/icons-react/icons/IconSun'
import { rpc } from '../api/client'
import { Own } from '../generated/hasys/manager/v1/manager_pb'
import { setLanguage } from '../i18n'
import { useI18n } from '../i18n/format'
import { useUpdateVisitor, useVisitor } from '../state/visitor'

/**
 * Return a function that saves preferences to the account. The function does nothing if no user is logged in.
 */
function useSavePreferences() {
  const visitor = useVisitor()
  const updateVisitor = useUpdateVisitor()
  return (changes: { language?: string; theme?: string; timeZone?: string }) => {
    if (!visitor.name) return
    const { language = '', theme = '', timeZone = '' } = { ...visitor.preferences, ...changes }
    rpc(Own.method.set, { language, theme, timeZone }).then(updateVisitor, () => {})
  }
}

export function LanguageToggle() {
  const { language } = useI18n()
  const savePreferences = useSavePreferences()
  const next = language === 'ko' ? 'en' : 'ko'
  const toggle = async () => {
    await setLanguage(next)
    savePreferences({ language: next })
  }
  return (
    <Button variant="subtle" color="gray" size="compact-sm" h={34} onClick={toggle} lang={next}>
      {next === 'ko' ? '한국어' : 'English'}
    </Button>
  )
}

export function ThemeToggle() {
  const { t } = useI18n()
  const { setColorScheme } = useMantineColorScheme()
  const current = useComputedColorScheme('light', { getInitialValueInEffect: false })
  const savePreferences = useSavePreferences()
  const next = current === 'dark' ? 'light' : 'dark'
  const toggle = () => {
    setColorScheme(next)
    savePreferences({ theme: next })
  }
  return (
    <ActionIcon variant="subtle" color="gray" size={34} onClick={toggle} aria-label={t(`layout.${next}`)}>
      {next === 'dark' ? <IconMoon size={18} /> : <IconSun size={18} />}
    </ActionIcon>
  )
}
