import { TextInput } from '@mantine/core'
import { useState } from 'react'
import { useI18n } from '../i18n/format'
import type { Cluster } from '../state/snapshot'
import { deriveName, isValidName, MAX_DISPLAY_NAME_LENGTH } from './names'

export type GroupNames = ReturnType<typeof useGroupNames>

/** Hold the two names of a new group. `suggestion` applies until the user types a name. */
export function useGroupNames(cluster: Cluster, suggestion = '') {
  const [typedTitle, setTitle] = useState<string>()
  const [typedName, setName] = useState<string>()
  // A group that this form has just created must not change the derived name.
  const [existing] = useState(cluster.groups)
  const title = typedTitle ?? suggestion
  const name = typedName ?? (title.trim() && deriveName(title, (candidate) => existing.has(candidate)))
  const problem = existing.has(name) ? 'new.taken' : name && !isValidName(name) ? 'settings.nameInvalid' : ''
  const displayName = title.trim() === name ? '' : title.trim()
  return {
    title,
    name,
    /** Empty if it would only repeat the technical name. */
    displayName,
    /** The key of the text that says why the technical name cannot be used. */
    problem,
    isValid: name !== '' && !problem,
    /** The options of the commands that create a group. */
    options: [`--group=${name}`, ...(displayName ? [`--display-name=${displayName}`] : [])],
    setTitle,
    setName,
  }
}

/** Render the display name of a new group, and the technical name that follows from it. */
export function NameFields({ names }: { names: GroupNames }) {
  const { t } = useI18n()
  return (
    <div className="tiles">
      <TextInput
        label={t('settings.displayName')}
        description={t('settings.displayNameHint')}
        value={names.title}
        maxLength={MAX_DISPLAY_NAME_LENGTH}
        onChange={(event) => names.setTitle(event.currentTarget.value)}
        autoComplete="off"
      />
      <TextInput
        label={t('settings.technicalName')}
        description={t('settings.technicalNameHint')}
        value={names.name}
        onChange={(event) => names.setName(event.currentTarget.value.trim().toLowerCase())}
        error={names.problem && t(names.problem)}
        autoComplete="off"
        spellCheck={false}
      />
    </div>
  )
}
