import { Alert, Button } from '@mantine/core'
import { useI18n } from '../../i18n/format'

interface FormFooterProps {
  /** The text of the submit button. */
  label: string
  /** The reason why the form cannot be submitted, or why its last submission failed. */
  problem?: string | false
  disabled: boolean
  busy: boolean
  needsApproval: boolean
  danger?: boolean
  onCancel: () => void
}

/** Render the problem and the buttons of a form that changes roles or business groups. */
export function FormFooter({
  label,
  problem,
  disabled,
  busy,
  needsApproval,
  danger,
  onCancel,
}: FormFooterProps) {
  const { t } = useI18n()
  return (
    <>
      {problem && (
        <Alert color="red" role="alert">
          {problem}
        </Alert>
      )}
      {needsApproval && !problem && <p className="quiet small">{t('roles.needsApproval')}</p>}
      <div className="row" style={{ justifyContent: 'flex-end' }}>
        <Button variant="default" onClick={onCancel}>
          {t('roles.cancel')}
        </Button>
        <Button type="submit" color={danger ? 'red' : undefined} loading={busy} disabled={disabled}>
          {label}
        </Button>
      </div>
    </>
  )
}
