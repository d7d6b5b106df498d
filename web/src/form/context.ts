// What the fields of one form share.
import { createContext, useContext } from 'react'

export interface FormState {
  readonly kind: string
  /** Path of a field -> what is wrong there. */
  readonly faults: ReadonlyMap<string, string>
  /** What the cluster has that fits into a field: names of nodes, steps, interfaces. */
  readonly getSuggestions: (path: string) => readonly string[]
  /** Nodes of the group that lack what the field names. */
  readonly findNodesMissing: (path: string, value: string) => readonly string[]
  /** Nodes that may run the group. */
  readonly nodes: readonly string[]
  /** The object is stored: some of its fields never change. */
  readonly stored: boolean
  /** May the person write what root runs on the nodes? */
  readonly canEditCommands: boolean
}

export const FormContext = createContext<FormState>({
  kind: '',
  faults: new Map(),
  getSuggestions: () => [],
  findNodesMissing: () => [],
  nodes: [],
  stored: false,
  canEditCommands: true,
})

export const useForm = () => useContext(FormContext)

/** Without the places of a list: all items mean the same. */
export const stripIndexes = (path: string) => path.replace(/\[\d+\]/g, '[]')
