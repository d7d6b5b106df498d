import { Kbd, UnstyledButton } from '@mantine/core'
import IconSearch from '@tabler/icons-react/icons/IconSearch'
import { useI18n } from '../i18n/format'
import classes from './SearchButton.module.css'

/** Open the search dialog, and load its code first if necessary. */
const openSearch = () => import('./Search').then(({ open }) => open())

export function SearchButton() {
  const { t } = useI18n()
  return (
    <UnstyledButton className={classes.button} onClick={openSearch}>
      <IconSearch size={16} aria-hidden />
      <span className={classes.word}>{t('layout.search')}</span>
      <Kbd size="xs" className={classes.word} aria-hidden>
        Ctrl K
      </Kbd>
    </UnstyledButton>
  )
}
