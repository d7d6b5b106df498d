// The fields of the form for node.yaml. The keys are those of hasys/config/editable_keys.py.

/** The text of each setting, or null if it differs between the nodes. */
export type Values = Record<string, string | null>

export interface Field {
  key: string
  isSwitch?: boolean
  options?: string[]
  hasHint?: boolean
  /** The key that enables this field. */
  needs?: string
}

/** An empty command would switch the reboot off, although its box is checked. */
const DEFAULT_REBOOT = 'systemctl reboot'

const details = (needs: string, ...keys: string[]): Field[] => keys.map((key) => ({ key, needs }))

export const SECTIONS: Record<string, Field[]> = {
  recovery: [
    { key: 'reboot', isSwitch: true, hasHint: true },
    { key: 'reboot.command', needs: 'reboot', hasHint: true },
    { key: 'reboot.timeout', needs: 'reboot' },
    { key: 'autoRestart', isSwitch: true, hasHint: true },
  ],
  programs: [
    { key: 'commonStart.command', hasHint: true },
    ...details('commonStart.command', 'commonStart.timeout', 'commonStart.wait'),
    { key: 'commonStart.onFailure', needs: 'commonStart.command', options: ['Stop', 'Continue'] },
    { key: 'commonStop.command', hasHint: true },
    { key: 'commonStop.timeout', needs: 'commonStop.command' },
  ],
  fencing: [
    { key: 'watchdog.mode', options: ['off', 'auto', 'required'], hasHint: true },
    ...details('watchdog.mode', 'watchdog.timeout', 'watchdog.device', 'watchdog.driver'),
    { key: 'lastResort', options: ['restart', 'none'] },
  ],
  monitoring: [
    { key: 'health', isSwitch: true },
    ...details('health', 'health.address', 'health.port'),
    { key: 'telemetry.prometheus', isSwitch: true },
    ...details('telemetry.prometheus', 'telemetry.prometheus.address', 'telemetry.prometheus.port'),
    { key: 'telemetry.otlp.endpoint' },
    { key: 'telemetry.otlp.interval', needs: 'telemetry.otlp.endpoint' },
    { key: 'telemetry.otlp.metrics', needs: 'telemetry.otlp.endpoint', isSwitch: true },
    { key: 'telemetry.otlp.traces', needs: 'telemetry.otlp.endpoint', isSwitch: true },
  ],
  log: [
    { key: 'log.format', options: ['text', 'json'] },
    { key: 'log.size', hasHint: true },
    { key: 'log.keep' },
  ],
}

export function isShown({ key, needs }: Field, values: Values): boolean {
  return key in values && (!needs || !['', 'false', 'off'].includes(values[needs] ?? ''))
}

export function mergeValues(nodes: Record<string, string>[]): Values {
  const merged: Values = {}
  for (const [key, value] of nodes.flatMap((node) => Object.entries(node)))
    merged[key] = key in merged && merged[key] !== value ? null : value
  return merged
}

/** Read the JSON of `hasys config show`, in which a value that differs begins with the name of a node. */
export function parseListing(text: string, nodes: string[]): Values {
  const { settings } = JSON.parse(text) as { settings: { key: string; value: string }[] }
  const differs = (value: string) => nodes.some((node) => value.startsWith(`${node}: `))
  return Object.fromEntries(settings.map(({ key, value }) => [key, differs(value) ? null : value]))
}

/** Return the arguments for `hasys config set`. A hidden field would enable its feature again. */
export function listAssignments(stored: Values, edits: Values): string[] {
  const values = { ...stored, ...edits }
  return Object.values(SECTIONS)
    .flat()
    .filter((field) => isShown(field, values) && values[field.key] !== stored[field.key])
    .map(({ key }) => `${key}=${values[key]?.trim() || (key === 'reboot.command' ? DEFAULT_REBOOT : '')}`)
}
