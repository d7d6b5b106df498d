import { Autocomplete, NumberInput, Select, Switch, TextInput } from '@mantine/core'
import { useI18n } from '../i18n/format'
import { useForm } from './context'
import { useFieldLabels } from './labels'
import type { FieldData } from './manifests'
import type { Field } from './schema'

const TIMING_PROFILES = ['default', 'fast', 'fastest', 'wan']

export interface InputProps {
  field: Field
  path: string
  data: FieldData
  onChange: (path: string, value: FieldData) => void
}

/**
 * Return the props that all inputs share: the label, the description with limits, and the validation error.
 */
export function useInputProps({ field, path }: Pick<InputProps, 'field' | 'path'>) {
  const { t } = useI18n()
  const { kind, faults, stored } = useForm()
  const { getLabel, getDescription } = useFieldLabels()
  const { rule } = field
  const fault = faults.get(path)
  const limits = [
    getDescription(kind, path),
    rule.hasMinimum &&
      rule.hasMaximum &&
      field.valueType === 'number' &&
      t('settings.range', { from: rule.minimum, to: rule.maximum }),
    rule.maxDuration && t('settings.range', { from: rule.minDuration || '0s', to: rule.maxDuration }),
    rule.immutable && kind !== 'VirtualIP' && t(stored ? 'settings.fixed' : 'settings.never'),
    rule.immutable && kind === 'VirtualIP' && stored && t('address.elsewhere'),
  ]
  return {
    label: getLabel(kind, path),
    description: limits.filter(Boolean).join(' ') || undefined,
    error: fault,
    withAsterisk: rule.required,
    // The text of a disabled input is too faint to read.
    ...(stored && rule.immutable && { readOnly: true, variant: 'filled' }),
  }
}

/** Render a field with a single value. An empty field takes its default. */
export function ScalarInput({ field, path, data, onChange }: InputProps) {
  const inputProps = useInputProps({ field, path })
  const { t } = useI18n()
  const { kind, getSuggestions, findNodesMissing } = useForm()
  const { getChoiceLabel } = useFieldLabels()
  const defaultValue = field.rule.defaultValue
  if (field.valueType === 'truth') {
    const { withAsterisk: _, ...rest } = inputProps
    return (
      <Switch
        {...rest}
        disabled={rest.readOnly}
        checked={data ?? false}
        onChange={(event) => onChange(path, event.currentTarget.checked || undefined)}
      />
    )
  }
  const choices = kind === 'Cluster' && field.name === 'profile' ? TIMING_PROFILES : field.choices
  if (choices.length > 0)
    return (
      <Select
        {...inputProps}
        data={choices
          .filter((option) => option !== 'Unspecified')
          .map((option) => ({ value: option, label: getChoiceLabel(option) }))}
        value={data ?? (defaultValue || choices[0])}
        onChange={(value) => value && onChange(path, value)}
        allowDeselect={false}
      />
    )
  if (field.valueType === 'number')
    return (
      <NumberInput
        {...inputProps}
        value={data ?? ''}
        placeholder={defaultValue}
        onChange={(value) => onChange(path, value === '' ? undefined : Number(value))}
        allowDecimal={false}
      />
    )
  const nodesMissing = typeof data === 'string' ? findNodesMissing(path, data) : []
  const textProps = {
    ...inputProps,
    error:
      inputProps.error ||
      (nodesMissing.length > 0 && t('settings.missingOnNodes', { nodes: nodesMissing.join(', ') })),
    value: data ?? '',
    placeholder: defaultValue,
    autoComplete: 'off',
    spellCheck: false,
  }
  const suggestions = getSuggestions(path)
  const setText = (value: string) => onChange(path, value === '' && !field.rule.required ? undefined : value)
  if (!suggestions.length)
    return <TextInput {...textProps} onChange={(event) => setText(event.currentTarget.value)} />
  return <Autocomplete {...textProps} data={[...suggestions]} onChange={setText} />
}
