import { Radio } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import { Door, SecondFactor } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useUpdateVisitor } from '../../state/visitor'
import { useSave } from '../notifications/useSave'
import { AUDIT_LOG_KEY, SECOND_FACTOR_KEY } from './queryKeys'

const POLICIES = ['optional', 'administrators', 'all']

/** Let an administrator choose which users must have a second factor. */
export function SecondFactorPolicy() {
  const { t } = useI18n()
  const status = useQuery({ queryKey: SECOND_FACTOR_KEY, queryFn: () => rpc(SecondFactor.method.get, {}) })
  const { run, errorMessage } = useSave(SECOND_FACTOR_KEY, AUDIT_LOG_KEY)
  const updateVisitor = useUpdateVisitor()
  const change = async (policy: string) => {
    if (policy !== 'optional' && !status.data?.enabled && !window.confirm(t('secondFactor.confirmPolicy')))
      return
    if (await run(() => rpc(SecondFactor.method.setPolicy, { policy })))
      updateVisitor(await rpc(Door.method.look, {}))
  }
  return (
    <Panel title={t('secondFactor.title')}>
      <Radio.Group
        label={t('secondFactor.policy')}
        description={t('secondFactor.policyHint')}
        value={status.data?.policy ?? null}
        onChange={change}
        error={errorMessage || status.error?.message}
      >
        <div className="row wrap" style={{ gap: '8px 24px', marginBlock: 8 }}>
          {POLICIES.map((policy) => (
            <Radio key={policy} value={policy} label={t(`secondFactor.policy_${policy}`)} />
          ))}
        </div>
      </Radio.Group>
    </Panel>
  )
}
