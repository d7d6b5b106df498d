import type { Proof } from '../generated/hasys/v1/monitors_pb'
import { useI18n } from '../i18n/format'

/** Show when, where and how a group was last tested. Only a real request proves that it works. */
export function ProofResults({ group, results }: { group: string; results: Proof[] }) {
  const { t, time } = useI18n()
  const describe = (result: Proof) => {
    const values = { node: result.node, when: time(result.time), why: result.trouble }
    if (result.outcome === 'Failed') return t('drill.proofFailed', values)
    if (result.outcome !== 'Passed') return t('drill.proofInconclusive', values)
    if (!result.url && result.reaches.length === 0) {
      const shown =
        result.method === 'Drill' ? t('drill.startedInDrill', values) : t('drill.startedAfterMove', values)
      return `${shown} ${t('drill.proofNoRequest', { group })}`
    }
    return [
      result.method === 'Drill' ? t('drill.proofByDrill', values) : t('drill.proofByMove', values),
      result.url ? t('drill.proofRequest', { url: result.url }) : t('drill.proofClient'),
      result.reaches.length > 0 ? t('drill.proofReaches', { units: result.reaches.join(', ') }) : '',
    ].join(' ')
  }
  return (
    <>
      {results.every((result) => result.outcome === 'Inconclusive') && <p>{t('drill.proofNever')}</p>}
      {results.map((result) => (
        <p key={`${result.node} ${result.url}`} className={result.trouble ? 'warn' : undefined}>
          {describe(result)}
        </p>
      ))}
    </>
  )
}
