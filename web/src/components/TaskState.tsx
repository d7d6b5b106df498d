import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import { Health } from './Health'

const CONDITIONS: Record<string, Condition> = {
  WaitingForApproval: 'degraded',
  Running: 'moving',
  Succeeded: 'well',
  Failed: 'failed',
  Interrupted: 'failed',
}

/** Show the state of a task as an icon and a label. */
export function TaskState({ state }: { state: string }) {
  const { t } = useI18n()
  return <Health condition={CONDITIONS[state] ?? 'stopped'}>{t(`tasks.${state}`)}</Health>
}
