import { TextInput } from '@mantine/core'
import type { InventoryResponse } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { FormContext } from './context'
import type { Draft } from './draft'
import { Fields } from './Fields'
import { keyOf, type Manifest, withValue } from './manifests'
import type { Faults } from './Review'
import { SPECS } from './schema'
import { lacking, useOffers } from './suggestions'
import { sentencesOf, WATCHED } from './summary'

/** Kinds whose objects have their names from elsewhere. */
const NAMED = ['Group', 'Cluster', 'Fencing']

export interface ObjectFormProps {
  draft: Draft
  one: Manifest
  /** Takes the changed object. */
  put: (next: Manifest) => void
  faults: Faults
  /** Nodes of the cluster that can run something. */
  members: readonly string[]
  inventories: readonly InventoryResponse[]
  commands: boolean
}

/** Every setting of one object, and what they mean together. */
export function ObjectForm({ draft, one, put, faults, members, inventories, commands }: ObjectFormProps) {
  const { t, said } = useWords()
  const offers = useOffers(one, draft.items, members, inventories)
  const message = SPECS.get(one.kind)
  const stored = draft.before?.some((other) => keyOf(other) === keyOf(one)) ?? false
  const own = faults.get(keyOf(one)) ?? new Map<string, string>()
  const group = draft.items.find((other) => other.kind === 'Group')
  const nodes = (group?.spec.nodes ?? []).map((node: { name: string }) => node.name)
  if (!message) return null
  const whole = [...own].filter(([path]) => !path.startsWith('spec.') && path !== 'metadata.name')
  return (
    <FormContext.Provider
      value={{
        kind: one.kind,
        faults: own,
        offers,
        lacking: (path, value) => lacking(one.kind, path, value, nodes, inventories),
        nodes,
        stored,
        commands,
      }}
    >
      <div className="stack">
        {!NAMED.includes(one.kind) && !stored && (
          <TextInput
            label={t('settings.name')}
            description={t('settings.nameHint')}
            value={one.metadata.name}
            onChange={(event) =>
              put({
                ...one,
                metadata: { ...one.metadata, name: event.currentTarget.value.trim().toLowerCase() },
              })
            }
            error={own.get('metadata.name') && said(own.get('metadata.name') ?? '')}
            withAsterisk
            autoComplete="off"
            spellCheck={false}
          />
        )}
        {whole.map(([path, text]) => (
          <p key={path} className="warn" role="alert">
            {said(text)}
          </p>
        ))}
        <Fields
          message={message}
          path="spec"
          data={one.spec}
          set={(path, value) => put(settled(withValue(one, path, value), draft.items))}
          without={hidden(one)}
        />
        <ul className="quiet small" aria-live="polite" aria-label={t('settings.means')}>
          {sentencesOf(one, t).map((text) => (
            <li key={text}>{text}</li>
          ))}
        </ul>
      </div>
    </FormContext.Provider>
  )
}

/** A monitor says how to restart if that is its action, and only then. */
function settled(one: Manifest, items: readonly Manifest[]): Manifest {
  if (one.kind !== 'Monitor' || (one.spec.action === 'Restart') === (one.spec.restart !== undefined))
    return one
  const runs = items.find((other) => WATCHED.includes(other.kind))
  const restart = one.spec.action === 'Restart' ? { resource: runs?.metadata.name ?? '' } : undefined
  return withValue(one, 'spec.restart', restart)
}

function hidden({ kind, spec }: Manifest): string[] {
  if (kind === 'Group') return ['mode'] // there is one that works
  return kind === 'Monitor' && spec.action !== 'Restart' ? ['restart'] : []
}
