// The fields of a message of the schema, whichever it is: nothing here knows a kind.
import type { DescMessage } from '@bufbuild/protobuf'
import { Select, Switch } from '@mantine/core'
import { useState } from 'react'
import { useWords } from '../i18n/format'
import { List, Pairs, PerNode } from './CollectionInputs'
import { useForm } from './context'
import classes from './Fields.module.css'
import { useNames } from './labels'
import type { Data } from './manifests'
import { Plain } from './ScalarInput'
import { type Field, fieldsOf, isPerNode, type Union, unionsOf } from './schema'

interface FieldsProps {
  message: DescMessage
  /** Where the message stands: spec.failover */
  path: string
  data: Data
  set: (path: string, value: Data) => void
  /** Fields that stand elsewhere on the page. */
  without?: readonly string[]
}

export function Fields({ message, path, data, set, without = [] }: FieldsProps) {
  const unions = unionsOf(message)
  const wide = unions.filter((one) => one.required)
  const chosen = (one: Union) => one.names.find((name) => data?.[name] !== undefined)
  const shown = fieldsOf(message).filter(({ name, many, value }) => {
    if (without.includes(name) || wide.some((one) => one.names.includes(name))) return false
    const barred = unions.some(
      (one) =>
        !one.required &&
        one.names.includes(name) &&
        one.names.some((other) => other !== name && data?.[other]),
    )
    return !barred || (many === 'one' && value !== 'message' && data?.[name] !== undefined)
  })
  const { kind, faults } = useForm()
  const { t } = useWords()
  const { name } = useNames()
  // Decided once: a field that somebody types in stays where it is.
  const [usual] = useState(() => usualOf(kind === 'Cluster' ? [] : shown, data)) // its profile decides the rest
  const [rare, first] = [
    shown.filter((one) => usual.has(one.name)),
    shown.filter((one) => !usual.has(one.name)),
  ]
  const one = (field: Field) => (
    <One key={field.name} field={field} path={`${path}.${field.name}`} data={data?.[field.name]} set={set} />
  )
  return (
    <div className={classes.fields}>
      {wide.map((one) => (
        <Either key={one.names.join()} of={one} {...{ message, path, data, set }} chosen={chosen(one)} />
      ))}
      {first.map(one)}
      {rare.length > 0 && (
        <details
          className={classes.more}
          open={rare.some((field) => faults.has(`${path}.${field.name}`)) || undefined}
        >
          <summary>
            {t('settings.more')}{' '}
            <span className="quiet">{rare.map((field) => name(field.name)).join(', ')}</span>
          </summary>
          <div className={classes.fields}>{rare.map(one)}</div>
        </details>
      )}
    </div>
  )
}

/** Fields that stand at their default, which is what most people want; none if there would be no others. */
function usualOf(fields: readonly Field[], data: Data): ReadonlySet<string> {
  const found = fields.filter(
    ({ name, rule, value }) =>
      rule.defaultValue !== '' &&
      ['duration', 'number', 'text'].includes(value) &&
      (data?.[name] === undefined || String(data[name]) === rule.defaultValue),
  )
  return new Set(found.length === fields.length ? [] : found.map((one) => one.name))
}

interface OneProps {
  field: Field
  path: string
  data: Data
  set: (path: string, value: Data) => void
}

function One({ field, path, data, set }: OneProps) {
  if (field.many === 'map') return <Pairs field={field} path={path} data={data} set={set} />
  if (field.many === 'list') return <List field={field} path={path} data={data} set={set} />
  if (!field.message) return <Plain field={field} path={path} data={data} set={set} />
  if (isPerNode(field.message)) return <PerNode field={field} path={path} data={data} set={set} />
  return <Part field={field} message={field.message} path={path} data={data} set={set} />
}

/** A message in a message. One that may be absent has a switch. */
function Part({ field, message, path, data, set }: OneProps & { message: DescMessage }) {
  const { kind, faults } = useForm()
  const { name, meaning } = useNames()
  const always = field.rule.required || field.rule.defaultValue !== ''
  return (
    <fieldset className={classes.part}>
      {always ? (
        <legend>{name(field.name)}</legend>
      ) : (
        <Switch
          label={name(field.name)}
          description={meaning(kind, path).replace(/^Absent/, 'Off')}
          checked={data !== undefined}
          error={faults.get(path)}
          onChange={(event) => set(path, event.currentTarget.checked ? begun(message) : undefined)}
        />
      )}
      {(always || data !== undefined) && <Fields message={message} path={path} data={data} set={set} />}
    </fieldset>
  )
}

/** What a new message begins with: the first of what one must choose from. */
export function begun(message: DescMessage): Data {
  const made: Data = {}
  for (const one of unionsOf(message)) {
    const first = fieldsOf(message).find((field) => field.name === one.names[0])
    if (one.required && first) made[first.name] = empty(first)
  }
  return made
}

function empty(field: Field): Data {
  if (field.many === 'list') return []
  if (field.message) return begun(field.message)
  return field.value === 'text' ? '' : undefined
}

interface EitherProps extends FieldsProps {
  of: Union
  chosen?: string
}

/** One of several fields must be given: which one, and then that one. */
function Either({ of, message, path, data, set, chosen }: EitherProps) {
  const { t } = useWords()
  const { kind, faults } = useForm()
  const { name, meaning } = useNames()
  const fields = fieldsOf(message).filter((field) => of.names.includes(field.name))
  const field = fields.find((one) => one.name === chosen)
  const choose = (wanted: string | null) => {
    const next = fields.find((one) => one.name === wanted)
    if (!next) return
    const others = Object.entries(data ?? {}).filter(([other]) => !of.names.includes(other))
    set(path, { ...Object.fromEntries(others), [next.name]: empty(next) })
  }
  return (
    <>
      <Select
        label={t('settings.either')}
        description={field && meaning(kind, `${path}.${field.name}`)}
        data={fields.map((one) => ({ value: one.name, label: name(one.name) }))}
        value={chosen ?? null}
        onChange={choose}
        allowDeselect={false}
        searchable={fields.length > 6}
        error={faults.get(path)}
      />
      {field?.message && !isPerNode(field.message) && field.many === 'one' ? (
        <Fields message={field.message} path={`${path}.${field.name}`} data={data?.[field.name]} set={set} />
      ) : (
        field && <One field={field} path={`${path}.${field.name}`} data={data?.[field.name]} set={set} />
      )}
    </>
  )
}
