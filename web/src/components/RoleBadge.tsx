import { useI18n } from '../i18n/format'

/** Show a role with its label: a disc for Active and a ring for Standby, as in the hasys logo. */
export function RoleBadge({ role }: { role: string }) {
  const { t, translateLabel } = useI18n()
  const active = role === 'Active'
  const known = active || role === 'Standby'
  return (
    <span className="row" style={{ gap: 6, fontWeight: active ? 650 : undefined }}>
      <svg width="14" height="14" viewBox="0 0 14 14" aria-hidden="true">
        {active && <circle cx="7" cy="7" r="6" fill="currentColor" />}
        {role === 'Standby' && (
          <circle cx="7" cy="7" r="5" fill="none" stroke="currentColor" strokeWidth="2" />
        )}
        {!known && <path d="M3 7h8" stroke="currentColor" strokeWidth="2" />}
      </svg>
      {known ? t(`role.${role}`) : translateLabel(role)}
    </span>
  )
}
