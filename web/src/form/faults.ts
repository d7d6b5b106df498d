// Validation errors, and their wording in terms of the form instead of the manifest.
import { useI18n } from '../i18n/format'
import { DISPLAY_NAME_LABEL, displayName } from '../state/displayName'
import type { Cluster } from '../state/snapshot'
import { useFieldLabels } from './labels'
import type { Change, Manifest } from './manifests'
import { isValidName } from './names'

export interface FormFault {
  readonly key?: { readonly kind: string; readonly name: string }
  readonly field: string
  readonly message: string
}

/** Validation errors, indexed as KIND/NAME -> field path -> message. */
export type Faults = ReadonlyMap<string, ReadonlyMap<string, string>>

export function indexFaults(faults: readonly FormFault[]): Faults {
  const result = new Map<string, Map<string, string>>()
  for (const { key, field, message } of faults) {
    const name = `${key?.kind}/${key?.name}`
    const fields = result.get(name) ?? new Map<string, string>()
    result.set(name, fields.set(field, [fields.get(field), message].filter(Boolean).join('; ')))
  }
  return result
}

export const createFault = ({ kind, metadata }: Manifest, field: string, message: string): FormFault => ({
  key: { kind, name: metadata.name },
  field,
  message,
})

/** Return the display name of the group that has this address, unless it is among `except`. */
export function findAddressOwner(
  cluster: Pick<Cluster, 'groups'>,
  address: string,
  except: readonly string[] = [],
): string {
  const host = address.split('/')[0]?.toLowerCase() ?? ''
  const owner = [...cluster.groups].find(
    ([name, group]) => !except.includes(name) && group.view?.addresses.includes(host),
  )
  return owner ? displayName(owner[0], owner[1].labels) : ''
}

export function useFaultTexts() {
  const { t } = useI18n()
  const { getTrail } = useFieldLabels()
  /** Return the label of any path of a manifest. */
  const describeField = (kind: string, path: string): string => {
    if (path === 'metadata.name') return t('settings.technicalName')
    if (path === `metadata.labels.${DISPLAY_NAME_LABEL}`) return t('settings.displayName')
    if (path.startsWith('metadata.labels.')) return path.slice('metadata.labels.'.length)
    if (kind === 'OcfResource' && path.startsWith('spec.parameters.'))
      return `${getTrail(kind, 'spec.parameters')} › ${path.slice('spec.parameters.'.length)}`
    return path.startsWith('spec.') ? getTrail(kind, path) : ''
  }
  return {
    describeField,
    /** Return a line that names the object and the field as the form does. */
    describeFault({ key, field, message }: FormFault): string {
      const kind = key?.kind ?? ''
      const object = `${t(`kind.${kind}`, { defaultValue: kind })} ${key?.name ?? ''}`.trim()
      const place = [object, describeField(kind, field)].filter(Boolean).join(' › ')
      return place ? `${place}: ${message}` : message
    },
    /** Return the errors that the page finds by itself. The cluster checks nothing for a user who needs an approval. */
    findLocalFaults(changes: readonly Change[], cluster: Cluster | undefined): FormFault[] {
      const changed = changes.flatMap(({ after }) => after ?? [])
      return changed.flatMap((item) => {
        if (!isValidName(item.metadata.name))
          return createFault(item, 'metadata.name', t('settings.nameInvalid'))
        const owner =
          cluster &&
          item.kind === 'VirtualIP' &&
          findAddressOwner(cluster, item.spec.address ?? '', [item.metadata.group ?? ''])
        return owner ? createFault(item, 'spec.address', t('settings.addressTaken', { group: owner })) : []
      })
    },
  }
}
