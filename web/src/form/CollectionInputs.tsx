import {
  ActionIcon,
  Autocomplete,
  Button,
  Input,
  SegmentedControl,
  TagsInput,
  TextInput,
} from '@mantine/core'
import Add from '@tabler/icons-react/icons/IconPlus'
import Remove from '@tabler/icons-react/icons/IconX'
import { useState } from 'react'
import { useWords } from '../i18n/format'
import { useForm } from './context'
import classes from './Fields.module.css'
import { useNames } from './labels'
import { joinWords, splitWords } from './manifests'
import { type InputProps, Plain, useAround } from './ScalarInput'
import { fieldsOf } from './schema'

/** Several values. A command is typed as in a shell; a message has a line of its own. */
export function List({ field, path, data = [], set }: InputProps) {
  const around = useAround({ field, path })
  const { offers, faults } = useForm()
  if (field.message) return <Lines field={field} path={path} data={data} set={set} />
  if (field.name === 'command' || /^spec\.(start|stop|status)$/.test(path))
    return <Words field={field} path={path} data={data} set={set} />
  const inside = [...faults].find(([at]) => at.startsWith(`${path}[`))?.[1]
  return (
    <TagsInput
      {...around}
      error={around.error ?? inside}
      data={[...(field.choices.length ? field.choices : offers(path))]}
      value={data.map(String)}
      onChange={(values) =>
        set(path, values.length ? (field.value === 'number' ? values.map(Number) : values) : undefined)
      }
      acceptValueOnBlur
    />
  )
}

function Words({ field, path, data, set }: InputProps) {
  const around = useAround({ field, path })
  const { t } = useWords()
  const { commands } = useForm()
  const [text, setText] = useState(() => joinWords(data))
  const words = splitWords(text)
  return (
    <TextInput
      {...around}
      label={field.name === 'command' ? t('settings.command') : around.label}
      description={
        <>
          {around.description} {!commands && <b className="warn">{t('settings.commandsDenied')}</b>}
        </>
      }
      value={text}
      placeholder="nginx -g 'daemon off;'"
      styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)' } }}
      autoComplete="off"
      spellCheck={false}
      onChange={(event) => {
        setText(event.currentTarget.value)
        set(path, splitWords(event.currentTarget.value))
      }}
      inputWrapperOrder={['label', 'description', 'input', 'error']}
      aria-description={words.join(', ')}
    />
  )
}

function Lines({ field, path, data, set }: InputProps) {
  const { t } = useWords()
  const { name } = useNames()
  const { faults } = useForm()
  const inner = field.message ? fieldsOf(field.message) : []
  return (
    <fieldset className={classes.part}>
      <legend>{name(field.name)}</legend>
      {data.map((one: object, index: number) => (
        // biome-ignore lint/suspicious/noArrayIndexKey: the place in the list is all that tells them apart
        <div className={classes.line} key={index}>
          {inner.map((part) => (
            <Plain
              key={part.name}
              field={part}
              path={`${path}[${index}].${part.name}`}
              data={(one as Record<string, unknown>)[part.name]}
              set={set}
            />
          ))}
          <ActionIcon
            variant="subtle"
            color="gray"
            size={36}
            aria-label={t('settings.remove')}
            onClick={() => set(`${path}[${index}]`, undefined)}
          >
            <Remove size={18} />
          </ActionIcon>
        </div>
      ))}
      {faults.get(path) && <Input.Error>{faults.get(path)}</Input.Error>}
      <Button
        variant="default"
        size="compact-sm"
        leftSection={<Add size={14} />}
        onClick={() => set(`${path}[${data.length}]`, {})}
      >
        {t('settings.add')}
      </Button>
    </fieldset>
  )
}

/** Names and values: environment variables, options. */
export function Pairs({ field, path, data = {}, set }: InputProps) {
  const { t } = useWords()
  const around = useAround({ field, path })
  const [fresh, setFresh] = useState('')
  const add = () => {
    if (fresh.trim()) set(path, { ...data, [fresh.trim()]: '' })
    setFresh('')
  }
  return (
    <Input.Wrapper label={around.label} description={around.description} error={around.error}>
      {Object.entries(data).map(([key, value]) => (
        <div className={classes.line} key={key}>
          <TextInput value={key} readOnly aria-label={t('settings.name')} />
          <TextInput
            value={String(value)}
            aria-label={key}
            onChange={(event) => set(path, { ...data, [key]: event.currentTarget.value })}
          />
          <ActionIcon
            variant="subtle"
            color="gray"
            size={36}
            aria-label={t('settings.remove')}
            onClick={() => {
              const { [key]: _, ...rest } = data
              set(path, Object.keys(rest).length ? rest : undefined)
            }}
          >
            <Remove size={18} />
          </ActionIcon>
        </div>
      ))}
      <div className={classes.line}>
        <TextInput
          value={fresh}
          placeholder={t('settings.name')}
          aria-label={t('settings.name')}
          onChange={(event) => setFresh(event.currentTarget.value)}
          onBlur={add}
        />
        <Button variant="default" onClick={add} disabled={!fresh.trim()}>
          {t('settings.add')}
        </Button>
      </div>
    </Input.Wrapper>
  )
}

/** One value for all nodes, or one for each. */
export function PerNode({ field, path, data, set }: InputProps) {
  const { t } = useWords()
  const around = useAround({ field, path })
  const { nodes, offers } = useForm()
  const how = data === undefined ? 'auto' : typeof data === 'string' ? 'same' : 'each'
  const input = (label: string, value: string, write: (value: string) => void, at: string) => (
    <Autocomplete
      key={at}
      label={label}
      value={value}
      data={[...offers(at)]}
      onChange={write}
      autoComplete="off"
    />
  )
  return (
    <Input.Wrapper label={around.label} description={around.description} error={around.error}>
      <SegmentedControl
        size="xs"
        mt={4}
        value={how}
        data={['auto', 'same', 'each'].map((one) => ({ value: one, label: t(`settings.interface_${one}`) }))}
        onChange={(next) =>
          set(
            path,
            next === 'auto'
              ? undefined
              : next === 'same'
                ? ''
                : Object.fromEntries(nodes.map((one) => [one, ''])),
          )
        }
      />
      {how === 'same' && input('', data, (value) => set(path, value), path)}
      {how === 'each' && (
        <div className={classes.line}>
          {[...new Set([...nodes, ...Object.keys(data)])].map((node) =>
            input(
              node,
              data[node] ?? '',
              (value) => set(path, { ...data, [node]: value }),
              `${path}.${node}`,
            ),
          )}
        </div>
      )}
    </Input.Wrapper>
  )
}
