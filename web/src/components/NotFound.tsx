import { Button, Title } from '@mantine/core'
import { Link } from 'wouter'
import { useI18n } from '../i18n/format'

/** Report that the requested page or object does not exist, or no longer exists. */
export function NotFound({ name }: { name?: string }) {
  const { t } = useI18n()
  return (
    <div className="stack" style={{ alignItems: 'center', paddingTop: 80, textAlign: 'center' }}>
      <Title order={1} size="h3">
        {name ? t('layout.gone', { what: name }) : t('layout.missing')}
      </Title>
      <Button component={Link} href="/" variant="light">
        {t('menu.overview')}
      </Button>
    </div>
  )
}
