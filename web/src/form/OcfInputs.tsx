// The fields of an OcfResource that depend on the agents that the nodes have.
import { Autocomplete, Button, Select, TextInput } from '@mantine/core'
import { useState } from 'react'
import type { DescribeOcfAgentResponse, OcfAgentParameter } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { MapInput } from './CollectionInputs'
import { useForm } from './context'
import classes from './Fields.module.css'
import { getParameterChoices, useOcfAgent } from './ocf'
import { type InputProps, useInputProps } from './ScalarInput'

const TIMED_ACTIONS = ['start', 'stop', 'monitor', 'promote', 'demote']
const COMPLETE_AGENT_NAME = /^ocf:[^:]+:[^:]+$/

function useSelectedAgent() {
  const { cluster, nodes, spec } = useForm()
  return useOcfAgent(cluster, nodes, spec.agent ?? '')
}

/** Render the choice of an agent. Any name can be typed, because the nodes may be unreachable. */
export function OcfAgentInput({ field, path, data = '', onChange }: InputProps) {
  const { t } = useI18n()
  const inputProps = useInputProps({ field, path })
  const { canEditCommands } = useForm()
  const { installed, missingOn, hasListError, isLoading, metadata, error } = useSelectedAgent()
  const isMissing = COMPLETE_AGENT_NAME.test(data) && missingOn.length > 0
  const hints = [
    t('ocf.agentHint'),
    hasListError && t('ocf.listFailed'),
    !hasListError && !isLoading && !installed.length && t('ocf.noAgents'),
    !canEditCommands && t('ocf.needsApproval'),
  ]
  return (
    <>
      <Autocomplete
        {...inputProps}
        description={inputProps.readOnly ? inputProps.description : hints.filter(Boolean).join(' ')}
        error={
          inputProps.error ||
          (isMissing && t('settings.missingOnNodes', { nodes: missingOn.join(', ') })) ||
          error
        }
        value={data}
        data={installed}
        placeholder="ocf:heartbeat:Filesystem"
        onChange={(value) => onChange(path, value.trim())}
        autoComplete="off"
        spellCheck={false}
      />
      {metadata && <AgentSummary metadata={metadata} />}
    </>
  )
}

function AgentSummary({ metadata }: { metadata: DescribeOcfAgentResponse }) {
  const { t } = useI18n()
  const timeouts = TIMED_ACTIONS.flatMap((name) => {
    const timeout = metadata.actions.find((action) => action.name === name)?.timeout
    return timeout ? `${name} ${timeout.seconds}s` : []
  })
  return (
    <details className={classes.more}>
      <summary lang="en">{metadata.summary || metadata.agent}</summary>
      <p className={classes.agentText} lang="en">
        {metadata.description}
      </p>
      {timeouts.length > 0 && <p className="small">{t('ocf.timeouts', { timeouts: timeouts.join(', ') })}</p>}
    </details>
  )
}

/** Render a field for each parameter of the selected agent, or names and values if no node describes it. */
export function OcfParametersInput(props: InputProps) {
  const { t } = useI18n()
  const { spec } = useForm()
  const { isLoading, metadata } = useSelectedAgent()
  if (metadata) return <ParameterList key={metadata.agent} {...props} parameters={metadata.parameters} />
  if (isLoading && spec.agent)
    return (
      <p className="quiet small" role="status">
        {t('ocf.loading')}
      </p>
    )
  return props.data || COMPLETE_AGENT_NAME.test(spec.agent ?? '') ? <MapInput {...props} /> : null
}

function ParameterList({
  field,
  path,
  data = {},
  onChange,
  parameters,
}: InputProps & { parameters: readonly OcfAgentParameter[] }) {
  const { t } = useI18n()
  const { faults } = useForm()
  const { label, error } = useInputProps({ field, path })
  // Computed once, so that a field does not move while the user types in it.
  const [initialNames] = useState(() => new Set(Object.keys(data)))
  const basic = parameters.filter(({ name, required }) => required || initialNames.has(name))
  const optional = parameters.filter(
    (parameter) => !basic.includes(parameter) && (!parameter.deprecated || parameter.name in data),
  )
  const unknown = Object.keys(data).filter((name) => !parameters.some((parameter) => parameter.name === name))
  const setValue = (name: string, value: string) => {
    const { [name]: _, ...others } = data
    const next = value === '' ? others : { ...data, [name]: value }
    onChange(path, Object.keys(next).length ? next : undefined)
  }
  const renderParameter = (parameter: OcfAgentParameter) => (
    <ParameterInput
      key={parameter.name}
      parameter={parameter}
      value={String(data[parameter.name] ?? '')}
      error={faults.get(`${path}.${parameter.name}`)}
      onChange={(value) => setValue(parameter.name, value)}
    />
  )
  const opensOptional = !basic.length || optional.some(({ name }) => faults.has(`${path}.${name}`))
  return (
    <fieldset className={classes.part}>
      <legend>{label}</legend>
      {error && (
        <p className="warn small" role="alert">
          {error}
        </p>
      )}
      {!parameters.length && <p className="quiet small">{t('ocf.noParameters')}</p>}
      {basic.map(renderParameter)}
      {unknown.map((name) => (
        <div key={name}>
          <TextInput
            label={name}
            value={String(data[name])}
            readOnly
            error={faults.get(`${path}.${name}`) ?? t('ocf.unknownParameter')}
          />
          <Button size="compact-sm" color="red" variant="subtle" onClick={() => setValue(name, '')}>
            {t('ocf.removeParameter', { name })}
          </Button>
        </div>
      ))}
      {optional.length > 0 && (
        <details className={classes.more} open={opensOptional || undefined}>
          <summary>{t('ocf.optional', { number: optional.length })}</summary>
          <div className={classes.fields}>{optional.map(renderParameter)}</div>
        </details>
      )}
    </fieldset>
  )
}

interface ParameterInputProps {
  parameter: OcfAgentParameter
  value: string
  error?: string
  onChange: (value: string) => void
}

function ParameterInput({ parameter, value, error, onChange }: ParameterInputProps) {
  const { t } = useI18n()
  const { name, type, required, defaultValue, summary, description, deprecated } = parameter
  const facts = [
    t(`ocf.type_${type}`, { defaultValue: type }),
    defaultValue && t('ocf.default', { value: defaultValue }),
    deprecated && t('ocf.deprecated'),
  ]
  const inputProps = {
    label: name,
    description: (
      <>
        <span lang="en">{description || summary}</span>
        <span className={classes.parameterFacts}>{facts.filter(Boolean).join(' · ')}</span>
      </>
    ),
    error,
    withAsterisk: required,
    'aria-required': required,
    placeholder: defaultValue,
    autoComplete: 'off',
    spellCheck: false,
  }
  const choices = getParameterChoices(parameter)
  if (!choices.length)
    return (
      <TextInput {...inputProps} value={value} onChange={(event) => onChange(event.currentTarget.value)} />
    )
  // Some agents declare a boolean that has further values, so a boolean can also be typed.
  if (type === 'boolean')
    return (
      <Autocomplete
        {...inputProps}
        value={value}
        data={[...choices]}
        filter={({ options }) => options}
        onChange={onChange}
      />
    )
  return (
    <Select
      {...inputProps}
      value={value || null}
      data={[...new Set([...choices, value])].filter(Boolean)}
      onChange={(next) => onChange(next ?? '')}
    />
  )
}
