import { keepPreviousData, useQuery } from '@tanstack/react-query'
import { useEffect, useState } from 'react'
import { rpc } from '../api/client'
import { CodeBlock } from '../components/CodeBlock'
import { Panel } from '../components/Panel'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { serializeManifests } from './draft'
import { useFaultTexts } from './faults'
import type { Manifest } from './manifests'

const DEBOUNCE_MS = 400

/** Show the settings as a manifest, to be kept in Git or applied manually. */
export function ManifestPreview({ items }: { items: readonly Manifest[] }) {
  const { t } = useI18n()
  const { describeFault } = useFaultTexts()
  const [text, setText] = useState(() => serializeManifests(items))
  useEffect(() => {
    const timer = setTimeout(() => setText(serializeManifests(items)), DEBOUNCE_MS)
    return () => clearTimeout(timer)
  }, [items])
  const { data, error } = useQuery({
    queryKey: ['manifest', text],
    queryFn: () => rpc(Manifests.method.read, { text }),
    enabled: text !== '',
    placeholderData: keepPreviousData,
    gcTime: 0,
  })
  const faults = data?.faults ?? []
  return (
    <Panel title={t('settings.manifest')}>
      {error && <p className="warn">{error.message}</p>}
      {faults.map(({ fault, line }) => (
        <p key={`${line} ${fault?.field}`} className="warn small">
          {fault && describeFault(fault)}
        </p>
      ))}
      {data?.yaml && <CodeBlock description={t('settings.manifestHint')} text={data.standardYaml} />}
    </Panel>
  )
}
