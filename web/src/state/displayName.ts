// Display names. A technical name is limited to lowercase ASCII, so a label holds the name that users see.

/** The label that holds the display name of a group or a resource, in any script. */
export const DISPLAY_NAME_LABEL = 'hasys.display'

type Labels = Readonly<Record<string, string>>

/** Return the name to show for an object. Without a display name, this is its technical name. */
export function displayName(name: string, labels?: Labels): string {
  return labels?.[DISPLAY_NAME_LABEL]?.trim() || name
}

/** Return the display name together with the technical name, for a place where the user must type the latter. */
export function fullName(name: string, labels?: Labels): string {
  const shown = displayName(name, labels)
  return shown === name ? name : `${shown} (${name})`
}
