import { TextInput } from '@mantine/core'
import type { InventoryResponse } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { FormContext } from './context'
import type { Draft } from './draft'
import { Fields } from './Fields'
import { getManifestKey, type Manifest, withValue } from './manifests'
import type { Faults } from './Review'
import { RESTARTABLE_KINDS, SPECS } from './schema'
import { findNodesMissing, useSuggestions } from './suggestions'
import { summarizeManifest } from './summary'

/** The kinds whose name is not entered in this form. */
const KINDS_WITH_FIXED_NAME = ['Group', 'Cluster', 'Fencing']

export interface ObjectFormProps {
  draft: Draft
  manifest: Manifest
  /** Called with the changed object. */
  onChange: (next: Manifest) => void
  faults: Faults
  /** The nodes of the cluster that can run groups. */
  members: readonly string[]
  inventories: readonly InventoryResponse[]
  canEditCommands: boolean
}

/** Render all settings of one object, with a summary of their combined effect. */
export function ObjectForm({
  draft,
  manifest,
  onChange,
  faults,
  members,
  inventories,
  canEditCommands,
}: ObjectFormProps) {
  const { t } = useI18n()
  const getSuggestions = useSuggestions(manifest, draft.items, members, inventories)
  const message = SPECS.get(manifest.kind)
  const stored = draft.original?.some((other) => getManifestKey(other) === getManifestKey(manifest)) ?? false
  const objectFaults = faults.get(getManifestKey(manifest)) ?? new Map<string, string>()
  const group = draft.items.find((other) => other.kind === 'Group')
  const nodes = (group?.spec.nodes ?? []).map((node: { name: string }) => node.name)
  if (!message) return null
  const generalFaults = [...objectFaults].filter(
    ([path]) => !path.startsWith('spec.') && path !== 'metadata.name',
  )
  return (
    <FormContext.Provider
      value={{
        kind: manifest.kind,
        faults: objectFaults,
        getSuggestions,
        findNodesMissing: (path, value) => findNodesMissing(manifest.kind, path, value, nodes, inventories),
        nodes,
        stored,
        canEditCommands,
      }}
    >
      <div className="stack">
        {!KINDS_WITH_FIXED_NAME.includes(manifest.kind) && !stored && (
          <TextInput
            label={t('settings.name')}
            description={t('settings.nameHint')}
            value={manifest.metadata.name}
            onChange={(event) =>
              onChange({
                ...manifest,
                metadata: { ...manifest.metadata, name: event.currentTarget.value.trim().toLowerCase() },
              })
            }
            error={objectFaults.get('metadata.name')}
            withAsterisk
            autoComplete="off"
            spellCheck={false}
          />
        )}
        {generalFaults.map(([path, text]) => (
          <p key={path} className="warn" role="alert">
            {text}
          </p>
        ))}
        <Fields
          message={message}
          path="spec"
          data={manifest.spec}
          onChange={(path, value) => onChange(syncRestartSpec(withValue(manifest, path, value), draft.items))}
          omit={getHiddenFields(manifest)}
        />
        <ul className="quiet small" aria-live="polite" aria-label={t('settings.summary')}>
          {summarizeManifest(manifest, t).map((text) => (
            <li key={text}>{text}</li>
          ))}
        </ul>
      </div>
    </FormContext.Provider>
  )
}

/** Add or remove `spec.restart`, so that a monitor has it exactly when its action is Restart. */
function syncRestartSpec(manifest: Manifest, items: readonly Manifest[]): Manifest {
  if (
    manifest.kind !== 'Monitor' ||
    (manifest.spec.action === 'Restart') === (manifest.spec.restart !== undefined)
  )
    return manifest
  const restartable = items.find((other) => RESTARTABLE_KINDS.includes(other.kind))
  const restart =
    manifest.spec.action === 'Restart' ? { resource: restartable?.metadata.name ?? '' } : undefined
  return withValue(manifest, 'spec.restart', restart)
}

function getHiddenFields({ kind, spec }: Manifest): string[] {
  if (kind === 'Group') return ['mode'] // Only one mode works, so there is nothing to choose.
  return kind === 'Monitor' && spec.action !== 'Restart' ? ['restart'] : []
}
