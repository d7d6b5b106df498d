import {
  ActionIcon,
  Autocomplete,
  Button,
  Input,
  SegmentedControl,
  TagsInput,
  TextInput,
} from '@mantine/core'
import IconX from '@tabler/icons-react/icons/IconX'
import { useState } from 'react'
import { useI18n } from '../i18n/format'
import { useForm } from './context'
import classes from './Fields.module.css'
import { joinCommand, splitCommand } from './manifests'
import { type InputProps, useInputProps } from './ScalarInput'

/** Render a list of simple values. A command is entered as in a shell. */
export function ListInput({ field, path, data = [], onChange }: InputProps) {
  const inputProps = useInputProps({ field, path })
  const { getSuggestions, faults } = useForm()
  if (field.name === 'command' || /^spec\.(start|stop|status)$/.test(path))
    return <CommandInput field={field} path={path} data={data} onChange={onChange} />
  const itemError = [...faults].find(([faultPath]) => faultPath.startsWith(`${path}[`))?.[1]
  return (
    <TagsInput
      {...inputProps}
      error={inputProps.error ?? itemError}
      data={[...(field.choices.length ? field.choices : getSuggestions(path))]}
      value={data.map(String)}
      onChange={(values) =>
        onChange(
          path,
          values.length ? (field.valueType === 'number' ? values.map(Number) : values) : undefined,
        )
      }
      acceptValueOnBlur
    />
  )
}

function CommandInput({ field, path, data, onChange }: InputProps) {
  const inputProps = useInputProps({ field, path })
  const { t } = useI18n()
  const { canEditCommands } = useForm()
  const [typed, setText] = useState(() => joinCommand(data))
  // The typed text keeps its spacing and quotes, unless an undo has replaced the command.
  const text = joinCommand(splitCommand(typed)) === joinCommand(data) ? typed : joinCommand(data)
  const argv = splitCommand(text)
  return (
    <TextInput
      {...inputProps}
      label={field.name === 'command' ? t('settings.command') : inputProps.label}
      description={
        <>
          {inputProps.description} {!canEditCommands && t('settings.commandsNeedApproval')}
        </>
      }
      value={text}
      placeholder="nginx -g 'daemon off;'"
      styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)' } }}
      autoComplete="off"
      spellCheck={false}
      onChange={(event) => {
        setText(event.currentTarget.value)
        const words = splitCommand(event.currentTarget.value)
        onChange(path, words.length || field.rule.required ? words : undefined)
      }}
      inputWrapperOrder={['label', 'description', 'input', 'error']}
      aria-description={argv.join(', ')}
    />
  )
}

/** Render a map of names to values, such as environment variables or options. */
export function MapInput({ field, path, data = {}, onChange }: InputProps) {
  const { t } = useI18n()
  const inputProps = useInputProps({ field, path })
  const [newKey, setNewKey] = useState('')
  const add = () => {
    if (newKey.trim()) onChange(path, { ...data, [newKey.trim()]: '' })
    setNewKey('')
  }
  return (
    <Input.Wrapper label={inputProps.label} description={inputProps.description} error={inputProps.error}>
      {Object.entries(data).map(([key, value]) => (
        <div className={classes.line} key={key}>
          <TextInput value={key} readOnly aria-label={t('settings.name')} />
          <TextInput
            value={String(value)}
            aria-label={key}
            onChange={(event) => onChange(path, { ...data, [key]: event.currentTarget.value })}
          />
          <ActionIcon
            variant="subtle"
            color="gray"
            size={36}
            aria-label={t('settings.remove')}
            onClick={() => {
              const { [key]: _, ...rest } = data
              onChange(path, Object.keys(rest).length ? rest : undefined)
            }}
          >
            <IconX size={18} />
          </ActionIcon>
        </div>
      ))}
      <div className={classes.line}>
        <TextInput
          value={newKey}
          placeholder={t('settings.name')}
          aria-label={t('settings.name')}
          onChange={(event) => setNewKey(event.currentTarget.value)}
          onBlur={add}
        />
        <Button variant="default" onClick={add} disabled={!newKey.trim()}>
          {t('settings.add')}
        </Button>
      </div>
    </Input.Wrapper>
  )
}

/** Render a field that has either one value for all nodes or one value for each node. */
export function PerNodeInput({ field, path, data, onChange }: InputProps) {
  const { t } = useI18n()
  const inputProps = useInputProps({ field, path })
  const { nodes, getSuggestions } = useForm()
  const mode = data === undefined ? 'auto' : typeof data === 'string' ? 'same' : 'each'
  const renderInput = (label: string, value: string, onInput: (value: string) => void, inputPath: string) => (
    <Autocomplete
      key={inputPath}
      label={label}
      value={value}
      data={[...getSuggestions(inputPath)]}
      onChange={onInput}
      autoComplete="off"
    />
  )
  return (
    <Input.Wrapper label={inputProps.label} description={inputProps.description} error={inputProps.error}>
      <SegmentedControl
        size="xs"
        mt={4}
        value={mode}
        data={['auto', 'same', 'each'].map((mode) => ({
          value: mode,
          label: t(`settings.interface_${mode}`),
        }))}
        onChange={(next) =>
          onChange(
            path,
            next === 'auto'
              ? undefined
              : next === 'same'
                ? ''
                : Object.fromEntries(nodes.map((node) => [node, ''])),
          )
        }
      />
      {mode === 'same' && renderInput('', data, (value) => onChange(path, value), path)}
      {mode === 'each' && (
        <div className={classes.line}>
          {[...new Set([...nodes, ...Object.keys(data)])].map((node) =>
            renderInput(
              node,
              data[node] ?? '',
              (value) => onChange(path, { ...data, [node]: value }),
              `${path}.${node}`,
            ),
          )}
        </div>
      )}
    </Input.Wrapper>
  )
}
