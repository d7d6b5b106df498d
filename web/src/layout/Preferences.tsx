// Language and theme: kept in this browser, and for the person when there is one.
import { ActionIcon, Button, useComputedColorScheme, useMantineColorScheme } from '@mantine/core'
import Moon from '@tabler/icons-react/icons/IconMoon'
import Sun from '@tabler/icons-react/icons/IconSun'
import { ask } from '../api/client'
import { Own } from '../generated/hasys/manager/v1/manager_pb'
import { speak } from '../i18n'
import { useWords } from '../i18n/format'
import { useBecome, useVisitor } from '../state/visitor'

/** Keeps a wish with the account, if somebody is in. */
function useWish() {
  const visitor = useVisitor()
  const become = useBecome()
  return (wish: { language?: string; theme?: string; timeZone?: string }) => {
    if (!visitor.name) return
    const { language = '', theme = '', timeZone = '' } = { ...visitor.preferences, ...wish }
    ask(Own.method.set, { language, theme, timeZone }).then(become, () => {})
  }
}

export function Language() {
  const { language } = useWords()
  const wish = useWish()
  const other = language === 'ko' ? 'en' : 'ko'
  const change = async () => {
    await speak(other)
    wish({ language: other })
  }
  return (
    <Button variant="subtle" color="gray" size="compact-sm" h={34} onClick={change} lang={other}>
      {other === 'ko' ? '한국어' : 'English'}
    </Button>
  )
}

export function Theme() {
  const { t } = useWords()
  const { setColorScheme } = useMantineColorScheme()
  const now = useComputedColorScheme('light', { getInitialValueInEffect: false })
  const wish = useWish()
  const other = now === 'dark' ? 'light' : 'dark'
  const change = () => {
    setColorScheme(other)
    wish({ theme: other })
  }
  return (
    <ActionIcon variant="subtle" color="gray" size={34} onClick={change} aria-label={t(`frame.${other}`)}>
      {other === 'dark' ? <Moon size={18} /> : <Sun size={18} />}
    </ActionIcon>
  )
}
