import { Autocomplete, NumberInput, Select, Switch, TextInput } from '@mantine/core'
import { useWords } from '../i18n/format'
import { useForm } from './context'
import { useNames } from './labels'
import type { Data } from './manifests'
import type { Field } from './schema'

export interface InputProps {
  field: Field
  path: string
  data: Data
  set: (path: string, value: Data) => void
}

/** What stands around every field: its name, what it means, its limits, and what is wrong with it. */
export function useAround({ field, path }: Pick<InputProps, 'field' | 'path'>) {
  const { t, said } = useWords()
  const { kind, faults, stored } = useForm()
  const { name, meaning } = useNames()
  const { rule } = field
  const wrong = faults.get(path)
  const limits = [
    meaning(kind, path),
    rule.hasMinimum && rule.hasMaximum && field.value === 'number' && `${rule.minimum} – ${rule.maximum}`,
    rule.maxDuration && `${rule.minDuration || '0s'} – ${rule.maxDuration}`,
    rule.immutable && t(stored ? 'settings.fixed' : 'settings.never'),
  ]
  return {
    label: name(field.name),
    description: limits.filter(Boolean).join(' · ') || undefined,
    error: wrong && said(wrong),
    withAsterisk: rule.required,
    disabled: stored && rule.immutable,
  }
}

/** A field with one value. An empty one has its default. */
export function Plain({ field, path, data, set }: InputProps) {
  const around = useAround({ field, path })
  const { t } = useWords()
  const { offers, lacking } = useForm()
  const { choice } = useNames()
  const standard = field.rule.defaultValue
  if (field.value === 'truth') {
    const { withAsterisk: _, ...rest } = around
    return (
      <Switch
        {...rest}
        checked={data ?? false}
        onChange={(event) => set(path, event.currentTarget.checked || undefined)}
      />
    )
  }
  if (field.value === 'choice')
    return (
      <Select
        {...around}
        data={field.choices
          .filter((one) => one !== 'Unspecified')
          .map((one) => ({ value: one, label: choice(one) }))}
        value={data ?? (standard || field.choices[0])}
        onChange={(value) => value && set(path, value)}
        allowDeselect={false}
      />
    )
  if (field.value === 'number')
    return (
      <NumberInput
        {...around}
        value={data ?? ''}
        placeholder={standard}
        onChange={(value) => set(path, value === '' ? undefined : Number(value))}
        allowDecimal={false}
      />
    )
  const without = typeof data === 'string' ? lacking(path, data) : []
  const text = {
    ...around,
    error: around.error || (without.length > 0 && t('settings.lacking', { nodes: without.join(', ') })),
    value: data ?? '',
    placeholder: standard,
    autoComplete: 'off',
    spellCheck: false,
  }
  const offered = offers(path)
  const write = (value: string) => set(path, value === '' && !field.rule.required ? undefined : value)
  if (!offered.length) return <TextInput {...text} onChange={(event) => write(event.currentTarget.value)} />
  return <Autocomplete {...text} data={[...offered]} onChange={write} />
}
