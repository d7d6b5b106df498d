import { PasswordInput, Textarea, TextInput } from '@mantine/core'
import { useI18n } from '../../i18n/format'
import classes from '../servers/Servers.module.css'
import { containsPassword, getRepositoryKind, type RepositoryValues } from './repository'

interface RepositoryFieldsProps {
  values: RepositoryValues
  onChange: (values: RepositoryValues) => void
  /** True if the nodes already have the credentials of this repository. */
  isKnown?: boolean
}

/** Ask for the location of a repository, and for the credentials that its kind needs. */
export function RepositoryFields({ values, onChange, isKnown }: RepositoryFieldsProps) {
  const { t } = useI18n()
  const kind = getRepositoryKind(values.location)
  const bind = (name: keyof RepositoryValues) => ({
    value: values[name],
    onChange: (event: { currentTarget: { value: string } }) =>
      onChange({ ...values, [name]: event.currentTarget.value }),
    placeholder: isKnown && name !== 'location' ? t('data.unchanged') : undefined,
    // With "off", a browser would still fill in the password of the manager.
    autoComplete: name === 'password' ? 'new-password' : 'off',
    autoCapitalize: 'none',
    spellCheck: false,
  })
  const isUnknown = !kind && values.location.length >= 'sftp:'.length
  return (
    <>
      <TextInput
        label={t('data.repository')}
        description={t('data.repositoryHint')}
        error={
          containsPassword(values.location)
            ? t('data.passwordInLocation')
            : isUnknown && t('data.unknownKind')
        }
        data-autofocus
        {...bind('location')}
      />
      {kind === 'sftp' && (
        <Textarea label={t('data.sshKey')} description={t('data.sshKeyHint')} rows={3} {...bind('sshKey')} />
      )}
      {(kind === 's3' || kind === 'rest') && (
        <>
          <div className={classes.fields}>
            <TextInput label={t(`data.user_${kind}`)} {...bind('user')} />
            <PasswordInput label={t(`data.password_${kind}`)} {...bind('password')} />
            {kind === 's3' && <TextInput label={t('data.region')} {...bind('region')} />}
          </div>
          <Textarea label={t('data.authority')} rows={2} {...bind('authority')} />
        </>
      )}
    </>
  )
}
