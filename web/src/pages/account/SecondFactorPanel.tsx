import { Alert, Button, Modal } from '@mantine/core'
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import { Door, SecondFactor, type SecondFactorKey } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useUpdateVisitor, useVisitor } from '../../state/visitor'
import { SECOND_FACTOR_KEY } from '../users/queryKeys'
import { beginSetup, RecoveryCodeList, SecondFactorSetup } from './SecondFactorSetup'

/** With this many recovery codes or fewer, the count is shown as a warning. */
const FEW_CODES = 2

/** The content of the dialog that an action opens, if any. */
type Outcome = { secret?: SecondFactorKey; codes?: string[] }

/** Show the user's two-factor authentication, with the actions that change it. */
export function SecondFactorPanel() {
  const { t } = useI18n()
  const { oidc } = useVisitor()
  const updateVisitor = useUpdateVisitor()
  const queryClient = useQueryClient()
  const status = useQuery({ queryKey: SECOND_FACTOR_KEY, queryFn: () => rpc(SecondFactor.method.get, {}) })
  const action = useMutation({ mutationFn: (run: () => Promise<Outcome>) => run() })
  const refresh = async () => {
    await queryClient.invalidateQueries() // The setup also ends the other sessions.
    updateVisitor(await rpc(Door.method.look, {}))
  }
  const close = () => {
    action.reset()
    refresh().catch(() => {}) // The layout reports an unreachable manager.
  }
  const setUp = async () => ({ secret: await beginSetup() })
  const replaceCodes = async () => ({
    codes: (await rpc(SecondFactor.method.replaceRecoveryCodes, {})).recoveryCodes,
  })
  const turnOff = async () => {
    await rpc(SecondFactor.method.disable, {})
    await refresh()
    return {}
  }
  const { secret, codes } = action.data ?? {}
  const error = action.error ?? status.error
  const { enabled, required, recoveryCodes = 0 } = status.data ?? {}
  if (oidc) return <Panel title={t('secondFactor.title')}>{t('secondFactor.atProvider')}</Panel>
  return (
    <Panel
      title={t('secondFactor.title')}
      aside={enabled && <Health condition="well">{t('secondFactor.on')}</Health>}
    >
      <div className="stack">
        {enabled ? (
          <>
            <p className={recoveryCodes <= FEW_CODES ? 'warn' : undefined}>
              {t('secondFactor.codesLeft', { number: recoveryCodes })}
            </p>
            <div className="row wrap">
              <Button variant="default" onClick={() => action.mutate(setUp)}>
                {t('secondFactor.replaceApp')}
              </Button>
              <Button
                variant="default"
                onClick={() =>
                  window.confirm(t('secondFactor.confirmNewCodes')) && action.mutate(replaceCodes)
                }
              >
                {t('secondFactor.newCodes')}
              </Button>
              {!required && (
                <Button
                  variant="default"
                  c="var(--bad)"
                  onClick={() => window.confirm(t('secondFactor.confirmTurnOff')) && action.mutate(turnOff)}
                >
                  {t('secondFactor.turnOff')}
                </Button>
              )}
            </div>
          </>
        ) : (
          status.data && (
            <div className="row wrap apart">
              <p>{t('secondFactor.why')}</p>
              <Button loading={action.isPending} onClick={() => action.mutate(setUp)}>
                {t('secondFactor.setUp')}
              </Button>
            </div>
          )
        )}
        {error && (
          <Alert color="red" role="alert">
            {error.message}
          </Alert>
        )}
      </div>
      <Modal
        opened={!!(secret || codes)}
        onClose={close}
        styles={{ title: { fontWeight: 650 } }}
        closeOnClickOutside={false}
        title={t('secondFactor.title')}
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        {secret && <SecondFactorSetup secret={secret} onDone={close} />}
        {codes && <RecoveryCodeList codes={codes} onDone={close} />}
      </Modal>
    </Panel>
  )
}
