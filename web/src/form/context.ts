// The state that the fields of one form share.
import { createContext, useContext } from 'react'
import type { Manifest } from './manifests'

export interface FormState {
  readonly cluster: string
  readonly kind: string
  /** The current settings of the object, for the fields that depend on others. */
  readonly spec: Manifest['spec']
  /** The validation errors, keyed by field path. */
  readonly faults: ReadonlyMap<string, string>
  /** Return the values in the cluster that fit a field, such as names of nodes, steps or interfaces. */
  readonly getSuggestions: (path: string) => readonly string[]
  /** Return the nodes of the group that do not have the item that a field names. */
  readonly findNodesMissing: (path: string, value: string) => readonly string[]
  /** The nodes of the cluster that can run groups. */
  readonly members: readonly string[]
  /** True if the group runs on all of its nodes at once. */
  readonly isFarm: boolean
  /** The nodes that may run the group. */
  readonly nodes: readonly string[]
  /** True if the object is already stored, so that its immutable fields cannot be edited. */
  readonly stored: boolean
  /** True if the user may edit commands, which run as root on the nodes. */
  readonly canEditCommands: boolean
}

export const FormContext = createContext<FormState>({
  cluster: '',
  kind: '',
  spec: {},
  faults: new Map(),
  getSuggestions: () => [],
  findNodesMissing: () => [],
  members: [],
  isFarm: false,
  nodes: [],
  stored: false,
  canEditCommands: true,
})

export const useForm = () => useContext(FormContext)

/** Remove the list indexes from a path, because all items of a list have the same meaning. */
export const stripIndexes = (path: string) => path.replace(/\[\d+\]/g, '[]')
