import { Select, SimpleGrid, Textarea, TextInput } from '@mantine/core'
import type { HttpTemplate } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { EMPTY_REQUEST } from './channels'
import PRESETS from './gatewayPresets.json'
import { RecipientsInput } from './RecipientsInput'
import { SecretInput } from './SecretInput'

const PLACEHOLDERS = ['sms', 'lms', 'subject', 'text', 'recipient', 'sender', 'user', 'secret']
/** The parts of a preset that the user must replace. */
const BLANK = /SERVICE_ID|TEMPLATE_CODE/
const CODE = { input: { fontFamily: 'var(--mantine-font-family-monospace)', fontSize: 13 } }

interface HttpFieldsProps {
  template: HttpTemplate
  update: (changes: Partial<HttpTemplate>) => void
}

/** Render the template of an HTTP request. A preset only fills in the fields, so that it can be adapted. */
export function HttpFields({ template, update }: HttpFieldsProps) {
  const { t } = useI18n()
  const bindText = (field: 'url' | 'headers' | 'body' | 'user' | 'sender' | 'success') => {
    const blank = BLANK.exec(template[field])?.[0]
    return {
      label: t(`gateway.${field}`),
      value: template[field],
      error: blank && t('gateway.replace', { name: blank }),
      onChange: (event: { currentTarget: { value: string } }) =>
        update({ [field]: event.currentTarget.value }),
      spellCheck: false,
      autoComplete: 'off',
    }
  }
  const renderChoice = (field: 'method' | 'format' | 'charset' | 'authentication', values: string[]) => (
    <Select
      label={t(`gateway.${field}`)}
      data={values.map((value) => ({
        value,
        label: t(`gateway.choice_${value}`, { defaultValue: value.toUpperCase() }),
      }))}
      value={template[field] || 'none'}
      onChange={(value) => value && update({ [field]: value === 'none' ? '' : value })}
      allowDeselect={false}
    />
  )
  return (
    <>
      <Select
        label={t('gateway.preset')}
        placeholder={t('gateway.presetHint')}
        data={Object.keys(PRESETS).map((value) => ({ value, label: t(`gateway.preset_${value}`) }))}
        onChange={(name) => name && update({ ...EMPTY_REQUEST, ...PRESETS[name as keyof typeof PRESETS] })}
      />
      <RecipientsInput value={template.recipients} onChange={(recipients) => update({ recipients })} />
      <SimpleGrid cols={{ base: 1, xs: 3 }}>
        <TextInput {...bindText('sender')} />
        <TextInput {...bindText('user')} />
        <SecretInput
          label={t('gateway.secret')}
          secret={template.secret}
          onChange={(secret) => update({ secret })}
        />
      </SimpleGrid>
      <TextInput {...bindText('url')} description={t('gateway.secretHint')} styles={CODE} required />
      <SimpleGrid cols={{ base: 2, xs: 4 }}>
        {renderChoice('method', ['POST', 'GET', 'PUT'])}
        {renderChoice('format', ['json', 'form', 'xml', 'text'])}
        {renderChoice('charset', ['utf-8', 'euc-kr'])}
        {renderChoice('authentication', ['none', 'basic', 'ncloud', 'solapi'])}
      </SimpleGrid>
      <Textarea {...bindText('headers')} placeholder="Name: value" styles={CODE} autosize />
      <Textarea
        {...bindText('body')}
        description={t('gateway.bodyHint')}
        styles={CODE}
        autosize
        minRows={3}
      />
      <details className="small">
        <summary>{t('gateway.placeholders')}</summary>
        <ul>
          {PLACEHOLDERS.map((name) => (
            <li key={name}>
              <code>{`{{${name}}}`}</code> {t(`gateway.${name}`)}
            </li>
          ))}
          <li>
            <code>{'{{text:200}}'}</code> {t('gateway.limit')}
          </li>
        </ul>
      </details>
      <TextInput {...bindText('success')} description={t('gateway.successHint')} styles={CODE} />
    </>
  )
}
