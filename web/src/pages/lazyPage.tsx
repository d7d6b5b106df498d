import { type ComponentType, lazy, useState } from 'react'

// biome-ignore lint/suspicious/noExplicitAny: each page names the parts of its own address
export type AnyPage = ComponentType<any> & { load?: () => Promise<unknown> }
type Load = () => Promise<{ default: AnyPage }>

const near: (() => Promise<unknown>)[] = []

/** A page whose file comes when somebody opens it. */
export function late(load: Load): AnyPage {
  let there: AnyPage | undefined
  const waited = lazy(load)
  // biome-ignore lint/correctness/noComponentHookFactories: once for each page, while the list of pages is made
  function Late(parts: object) {
    const [Page] = useState(() => there ?? waited)
    return <Page {...parts} />
  }
  Late.load = () =>
    load().then((file) => {
      there = file.default
    })
  return Late
}

/** One whose file comes as soon as the first picture is drawn: nobody waits for it, also when the manager is gone by then. */
export function soon(load: Load): AnyPage {
  const page = late(load)
  if (page.load) near.push(page.load)
  return page
}

/** Loads them all, one after the other. */
export async function loadSoon() {
  for (const load of near) await load().catch(() => {}) // whoever opens the page is told why
}
