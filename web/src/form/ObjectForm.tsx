import { TextInput } from '@mantine/core'
import type { InventoryResponse } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { DISPLAY_NAME_LABEL } from '../state/displayName'
import { useCluster } from '../state/liveStore'
import { FormContext } from './context'
import type { Draft } from './draft'
import { Fields } from './Fields'
import type { Faults } from './faults'
import { SINGLE_DEVICE_FIELDS, syncFencingLevels } from './fencing'
import { getManifestKey, getValueAt, type Manifest, withValue } from './manifests'
import { MAX_DISPLAY_NAME_LENGTH, withDisplayName } from './names'
import { findField, getFields, RESTARTABLE_KINDS, SPECS, STEP_KINDS } from './schema'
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
  /** Restricts the form to the fields of the message at a path, or to some of them. */
  section?: { path: string; fields?: readonly string[] }
}

/** Render all settings of one object with a summary of their combined effect, or only one section. */
export function ObjectForm({
  draft,
  manifest,
  onChange,
  faults,
  members,
  inventories,
  canEditCommands,
  section,
}: ObjectFormProps) {
  const { t } = useI18n()
  const getSuggestions = useSuggestions(manifest, draft.items, members, inventories)
  const path = section?.path ?? 'spec'
  const message = path === 'spec' ? SPECS.get(manifest.kind) : findField(manifest.kind, path)?.message
  const stored = draft.original?.some((other) => getManifestKey(other) === getManifestKey(manifest)) ?? false
  const objectFaults = faults.get(getManifestKey(manifest)) ?? new Map<string, string>()
  const group = draft.items.find((other) => other.kind === 'Group')
  const nodes = (group?.spec.nodes ?? []).map((node: { name: string }) => node.name)
  const otherGroups = [...(useCluster(draft.cluster)?.groups.keys() ?? [])].filter(
    (name) => name !== draft.group,
  )
  if (!message) return null
  const generalFaults = [...objectFaults].filter(
    ([path]) => !path.startsWith('spec.') && path !== 'metadata.name',
  )
  return (
    <FormContext.Provider
      value={{
        cluster: draft.cluster,
        kind: manifest.kind,
        spec: manifest.spec,
        faults: objectFaults,
        getSuggestions: (field) =>
          /^spec\.(needs|placement)/.test(field) ? otherGroups : getSuggestions(field),
        findNodesMissing: (path, value) => findNodesMissing(manifest.kind, path, value, nodes, inventories),
        members,
        isFarm: group?.spec.mode === 'Farm',
        nodes,
        stored,
        canEditCommands,
      }}
    >
      <div className="stack">
        {STEP_KINDS.includes(manifest.kind) && <DisplayNameInput manifest={manifest} onChange={onChange} />}
        {!KINDS_WITH_FIXED_NAME.includes(manifest.kind) && !stored && (
          <TextInput
            label={t('settings.technicalName')}
            description={t('settings.technicalNameHint')}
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
        {!section &&
          generalFaults.map(([path, text]) => (
            <p key={path} className="warn" role="alert">
              {text}
            </p>
          ))}
        <Fields
          message={message}
          path={path}
          data={getValueAt(manifest, path)}
          onChange={(path, value) =>
            onChange(syncFencingLevels(syncRestartSpec(withValue(manifest, path, value), draft.items)))
          }
          omit={
            section?.fields
              ? getFields(message)
                  .map(({ name }) => name)
                  .filter((name) => !section.fields?.includes(name))
              : getHiddenFields(manifest)
          }
        />
        {!section && <Summary manifest={manifest} />}
      </div>
    </FormContext.Provider>
  )
}

/** Describe the combined effect of an object's settings. */
export function Summary({ manifest }: { manifest: Manifest }) {
  const { t } = useI18n()
  return (
    <ul className="quiet small" aria-live="polite" aria-label={t('settings.summary')}>
      {summarizeManifest(manifest, t).map((text) => (
        <li key={text}>{text}</li>
      ))}
    </ul>
  )
}

export function DisplayNameInput({ manifest, onChange }: Pick<ObjectFormProps, 'manifest' | 'onChange'>) {
  const { t } = useI18n()
  return (
    <TextInput
      label={t('settings.displayName')}
      description={manifest.kind === 'Group' && t('settings.displayNameHint')}
      placeholder={manifest.metadata.name}
      value={manifest.metadata.labels?.[DISPLAY_NAME_LABEL] ?? ''}
      maxLength={MAX_DISPLAY_NAME_LENGTH}
      onChange={(event) => onChange(withDisplayName(manifest, event.currentTarget.value))}
      autoComplete="off"
    />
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
  if (kind === 'Group') return ['backup'] // A repository needs secrets on the nodes, so it has its own page.
  if (kind === 'Fencing' && spec.levels?.length) return SINGLE_DEVICE_FIELDS
  return kind === 'Monitor' && spec.action !== 'Restart' ? ['restart'] : []
}
