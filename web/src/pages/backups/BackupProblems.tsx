import { Alert, Button } from '@mantine/core'
import { useI18n } from '../../i18n/format'
import {
  canBackUp,
  findMassChange,
  getBackupProblems,
  getUncovered,
  isOverdue,
  isSetUp,
  toMs,
} from '../../state/backups'
import { useDismissals } from '../../state/dismissals'
import type { BackupAction } from './BackupTable'
import type { GroupProps } from './group'

/** Explain a mass change, failed or late backups, and the data that no backup contains. */
export function BackupProblems({
  cluster,
  view,
  onAction,
}: GroupProps & { onAction?: (action: BackupAction) => void }) {
  const { t, fullTime, percent } = useI18n()
  const [dismissed, setDismissed] = useDismissals()
  const key = `${cluster.id}/${view.name}`
  const { first, before } = findMassChange(view, dismissed[key]) ?? {}
  const problems = [...getBackupProblems(view), ...(isOverdue(view) ? [t('data.overdue')] : [])]
  const gaps = [getUncovered(view).join(', '), view.backup?.status?.notes ?? ''].filter(Boolean)
  const toParagraphs = (texts: string[]) => texts.map((text) => <p key={text}>{text}</p>)
  return (
    <>
      {first && (
        <Alert color="red" c="var(--bad)" title={t('data.massChangeTitle')}>
          <p>
            {t('data.massChange', { share: percent(first.changedShare * 100), time: fullTime(first.time) })}{' '}
            {before && t('data.massChangeAdvice', { time: fullTime(before.time) })}
          </p>
          <div className="row wrap" style={{ marginTop: 12 }}>
            {before && onAction && (
              <Button size="xs" onClick={() => onAction({ name: 'restore', backup: before.id })}>
                {t('data.restoreBefore')}
              </Button>
            )}
            <Button
              size="xs"
              variant="default"
              onClick={() => setDismissed({ ...dismissed, [key]: toMs(first.time) })}
            >
              {t('data.intended')}
            </Button>
          </div>
        </Alert>
      )}
      {problems.length > 0 && (
        <Alert color="yellow" c="var(--warn)" title={t('data.state_warning')}>
          {toParagraphs(problems)}
        </Alert>
      )}
      {gaps.length > 0 && (isSetUp(view) || !canBackUp(view)) && (
        <Alert color="yellow" c="var(--warn)" title={t('data.notCovered')}>
          {toParagraphs(gaps)}
        </Alert>
      )}
    </>
  )
}
