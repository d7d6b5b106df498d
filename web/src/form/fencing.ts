// A Fencing has either one agent or levels of devices. These functions keep a form valid in both cases.
import type { FieldData, Manifest } from './manifests'

/** The fields that describe the only device of a Fencing without levels. */
export const SINGLE_DEVICE_FIELDS = ['agent', 'options', 'secretFile']

/** Return the Fencing with its only device as the first level if the user has added a level. */
export function syncFencingLevels(manifest: Manifest): Manifest {
  if (manifest.kind !== 'Fencing' || !manifest.spec.levels) return manifest
  const { levels, ...spec } = manifest.spec
  if (!levels.length) return { ...manifest, spec }
  const pick = (isDeviceField: boolean) =>
    Object.fromEntries(
      Object.entries(spec).filter(([name]) => SINGLE_DEVICE_FIELDS.includes(name) === isDeviceField),
    )
  const device = pick(true)
  const first = Object.keys(device).length ? [{ devices: [device] }] : []
  const filled = levels.map((level: FieldData) => (level.devices ? level : { devices: [{}] }))
  return { ...manifest, spec: { ...pick(false), levels: [...first, ...filled] } }
}

/** Return the agents of each level, or the only agent as one level. */
export function listFencingAgents({ agent = '', levels }: Manifest['spec']): string[][] {
  if (!levels?.length) return [[agent]]
  return levels.map(({ devices = [] }: FieldData) => devices.map((device: FieldData) => device.agent || '?'))
}
