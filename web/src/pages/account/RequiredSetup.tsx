import { Alert, Button, Paper, Title } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { Door } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { LanguageToggle, ThemeToggle } from '../../layout/Preferences'
import { useUpdateVisitor } from '../../state/visitor'
import classes from '../Login.module.css'
import { beginSetup, SecondFactorSetup } from './SecondFactorSetup'

/** Render the only page that a user sees who must set up a second factor. */
export default function RequiredSetup() {
  const { t } = useI18n()
  const updateVisitor = useUpdateVisitor()
  const begin = useMutation({ mutationFn: beginSetup })
  const finish = useMutation({ mutationFn: () => rpc(Door.method.look, {}), onSuccess: updateVisitor })
  const logout = useMutation({ mutationFn: () => rpc(Door.method.logout, {}), onSuccess: updateVisitor })
  const error = begin.error ?? finish.error ?? logout.error
  return (
    <main className={classes.room}>
      <div className={classes.choices}>
        <LanguageToggle />
        <ThemeToggle />
      </div>
      <Paper className={classes.card} withBorder>
        <Title order={1} size="h3">
          {t('secondFactor.title')}
        </Title>
        {error && (
          <Alert color="red" role="alert">
            {error.message}
          </Alert>
        )}
        {begin.data ? (
          <SecondFactorSetup secret={begin.data} onDone={() => finish.mutate()} />
        ) : (
          <>
            <p>{t('secondFactor.required')}</p>
            <Button size="md" loading={begin.isPending} onClick={() => begin.mutate()}>
              {t('secondFactor.setUp')}
            </Button>
          </>
        )}
        <Button variant="subtle" color="gray" onClick={() => logout.mutate()}>
          {t('account.end')}
        </Button>
      </Paper>
    </main>
  )
}
