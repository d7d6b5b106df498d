// The React context for the current user, who may be anonymous.
import { create } from '@bufbuild/protobuf'
import { createContext, useContext } from 'react'
import { type Visitor, VisitorSchema } from '../generated/hasys/manager/v1/manager_pb'

export const VisitorContext = createContext<{ visitor: Visitor; updateVisitor: (visitor: Visitor) => void }>({
  visitor: create(VisitorSchema),
  updateVisitor: () => {},
})

export function useVisitor(): Visitor {
  return useContext(VisitorContext).visitor
}

/** Return the function that stores the response of Login, Enter, Logout or a method of `Own`. */
export function useUpdateVisitor(): (visitor: Visitor) => void {
  return useContext(VisitorContext).updateVisitor
}
