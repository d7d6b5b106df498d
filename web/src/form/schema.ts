// Pure functions that read the fields of a manifest and their rules from the schema descriptors.
import { type DescField, type DescMessage, getOption, ScalarType } from '@bufbuild/protobuf'
import { ObjectSchema } from '../generated/hasys/v1/objects_pb'
import { type Rule, rule, shorthand, union } from '../generated/hasys/v1/rules_pb'
import { toKindName } from '../state/objects'

export type ValueType = 'text' | 'number' | 'truth' | 'choice' | 'duration' | 'message'

export interface Field {
  /** The name as manifests spell it. */
  readonly name: string
  readonly valueType: ValueType
  readonly cardinality: 'one' | 'list' | 'map'
  readonly choices: readonly string[]
  readonly message?: DescMessage
  readonly rule: Rule
}

/** A set of fields of which at most one may be set. */
export interface Union {
  readonly names: readonly string[]
  readonly required: boolean
}

const fieldCache = new Map<DescMessage, readonly Field[]>()

export function getFields(message: DescMessage): readonly Field[] {
  let fields = fieldCache.get(message)
  if (!fields) {
    fields = message.fields.map(describeField)
    fieldCache.set(message, fields)
  }
  return fields
}

function describeField(field: DescField): Field {
  const cardinality = field.fieldKind === 'list' ? 'list' : field.fieldKind === 'map' ? 'map' : 'one'
  const isDuration = field.message?.typeName === 'google.protobuf.Duration'
  return {
    name: field.jsonName,
    valueType: isDuration
      ? 'duration'
      : field.message
        ? 'message'
        : field.enum
          ? 'choice'
          : getScalarType(field.scalar),
    cardinality,
    choices: (field.enum?.values ?? []).map((value) => value.name),
    message: isDuration ? undefined : field.message,
    rule: getOption(field, rule),
  }
}

function getScalarType(scalar: ScalarType | undefined): ValueType {
  if (scalar === ScalarType.STRING) return 'text'
  return scalar === ScalarType.BOOL ? 'truth' : 'number'
}

export function getUnions(message: DescMessage): readonly Union[] {
  const names = new Map(message.fields.map((field) => [field.name, field.jsonName]))
  return getOption(message, union).map((option) => ({
    names: option.fields.map((name) => names.get(name) ?? name),
    required: option.required,
  }))
}

/** Return whether the message can be written either as a scalar or as a map from node to value. */
export function isPerNode(message: DescMessage): boolean {
  return getOption(message, shorthand).scalar !== ''
}

/** The spec message of each kind. */
export const SPECS: ReadonlyMap<string, DescMessage> = new Map(
  ObjectSchema.fields.flatMap((field): [string, DescMessage][] => {
    const spec = field.message?.fields.find((candidate) => candidate.name === 'spec')?.message
    return spec ? [[toKindName(field.localName), spec]] : []
  }),
)

/** The order in which users look for kinds. Kinds that are not listed come last. */
const MENU_ORDER = [
  'VirtualIP',
  'SharedDisk',
  'ReplicatedVolume',
  'ReplicatedDirectory',
  'PostgreSQL',
  'Pooler',
  'Database',
  'Application',
  'SystemdUnit',
  'OcfResource',
  'Share',
  'LoadBalancer',
  'DnsName',
  'NetbiosName',
  'ScheduledJobs',
  'ConfigFile',
  'Command',
  'Delay',
]

function findKindsWith(fieldName: string): string[] {
  return [...SPECS].filter(([, spec]) => fieldName in spec.field).map(([kind]) => kind)
}

/** The kinds of resources that a group runs. */
export const STEP_KINDS = [...new Set([...MENU_ORDER, ...findKindsWith('onStartFailure')])]

/** The kinds that are restarted in place. */
export const RESTARTABLE_KINDS = findKindsWith('restart').filter((kind) => STEP_KINDS.includes(kind))

/** Return the field at a path of a kind's manifest, such as spec.nodes[0].priority. */
export function findField(kind: string, path: string): Field | undefined {
  let message = path.startsWith('spec.') ? SPECS.get(kind) : undefined
  let field: Field | undefined
  for (const part of path
    .replace(/\[\d*\]/g, '')
    .split('.')
    .slice(1)) {
    field = message && getFields(message).find(({ name }) => name === part)
    message = field?.message
  }
  return field
}
