/** Render the hasys logo: a disc for the Active and a ring for the Standby. */
export function Logo({ size = 28 }: { size?: number }) {
  return (
    <svg width={size} height={size} viewBox="0 0 32 32" aria-hidden="true">
      <circle cx="20.5" cy="16" r="8.5" fill="none" stroke="#2e8cb5" strokeWidth="3" />
      <circle cx="11.5" cy="16" r="10" fill="var(--accent)" />
    </svg>
  )
}
