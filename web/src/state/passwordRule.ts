import { useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'

export const MIN_PASSWORD_LENGTH = 8
export const PASSWORD_RULE_KEY = ['passwordRule']

/** Return the rule for new passwords, with the sentences that explain it. Only the manager enforces it. */
export function usePasswordRule() {
  const { t } = useI18n()
  const { data } = useQuery({
    queryKey: PASSWORD_RULE_KEY,
    queryFn: async () => (await rpc(Door.method.look, {})).passwordRule ?? null,
  })
  const { minLength = MIN_PASSWORD_LENGTH, required = [] } = data ?? {}
  const names = required.map((name) => t(`passwordRule.${name}`)).join(', ')
  const sentences = [t('login.rule', { count: minLength }), names && t('passwordRule.contains', { names })]
  return { minLength, required, description: sentences.join(' ').trim() }
}
