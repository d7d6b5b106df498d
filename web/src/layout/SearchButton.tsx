import { Kbd, UnstyledButton } from '@mantine/core'
import Magnifier from '@tabler/icons-react/icons/IconSearch'
import { useWords } from '../i18n/format'
import classes from './SearchButton.module.css'

/** Its window comes with the first use, or before. */
const search = () => import('./Search').then(({ open }) => open())

export function SearchButton() {
  const { t } = useWords()
  return (
    <UnstyledButton className={classes.button} onClick={search}>
      <Magnifier size={16} aria-hidden />
      <span className={classes.word}>{t('frame.search')}</span>
      <Kbd size="xs" className={classes.word} aria-hidden>
        Ctrl K
      </Kbd>
    </UnstyledButton>
  )
}
