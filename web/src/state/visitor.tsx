// Who looks at the page.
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

/** Takes what Login, Enter, Logout and the calls of `Own` answer. */
export function useUpdateVisitor(): (visitor: Visitor) => void {
  return useContext(VisitorContext).updateVisitor
}
