import { Button, Title } from '@mantine/core'
import { Link } from 'wouter'
import { useWords } from '../i18n/format'

/** There is nothing at this address, or not any more. */
export function Missing({ what }: { what?: string }) {
  const { t } = useWords()
  return (
    <div className="stack" style={{ alignItems: 'center', paddingTop: 80, textAlign: 'center' }}>
      <Title order={1} size="h3">
        {what ? t('frame.gone', { what }) : t('frame.missing')}
      </Title>
      <Button component={Link} href="/" variant="light">
        {t('menu.overview')}
      </Button>
    </div>
  )
}
