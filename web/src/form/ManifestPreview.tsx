import { keepPreviousData, useQuery } from '@tanstack/react-query'
import { useEffect, useState } from 'react'
import { ask } from '../api/client'
import { Command } from '../components/CodeBlock'
import { Panel } from '../components/Panel'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { textOf } from './draft'
import type { Manifest } from './manifests'

const PAUSE = 400

/** The same settings as text, to be kept in git or applied by hand. */
export function Text({ items }: { items: readonly Manifest[] }) {
  const { t, said } = useWords()
  const [text, setText] = useState(() => textOf(items))
  useEffect(() => {
    const timer = setTimeout(() => setText(textOf(items)), PAUSE)
    return () => clearTimeout(timer)
  }, [items])
  const { data, error } = useQuery({
    queryKey: ['manifest', text],
    queryFn: () => ask(Manifests.method.read, { text }),
    enabled: text !== '',
    placeholderData: keepPreviousData,
    gcTime: 0,
  })
  const faults = data?.faults ?? []
  return (
    <Panel title={t('settings.manifest')}>
      {error && <p className="warn">{said(error.message)}</p>}
      {faults.map(({ fault, line }) => (
        <p key={`${line} ${fault?.field}`} className="warn small">
          {fault?.key?.name} {fault?.field}: {said(fault?.message ?? '')}
        </p>
      ))}
      {data?.yaml && <Command about={t('settings.manifestHint')} text={data.yaml} />}
    </Panel>
  )
}
