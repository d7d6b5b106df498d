import { type ComponentType, lazy, useState } from 'react'

// biome-ignore lint/suspicious/noExplicitAny: each page names the parts of its own address
export type AnyPage = ComponentType<any> & { load?: () => Promise<unknown> }
type PageImport = () => Promise<{ default: AnyPage }>

const prefetchQueue: (() => Promise<unknown>)[] = []

/** A page whose file comes when somebody opens it. */
export function lazyPage(load: PageImport): AnyPage {
  let loaded: AnyPage | undefined
  const suspending = lazy(load)
  // biome-ignore lint/correctness/noComponentHookFactories: once for each page, while the list of pages is made
  function LazyPage(props: object) {
    const [Page] = useState(() => loaded ?? suspending)
    return <Page {...props} />
  }
  LazyPage.load = () =>
    load().then((module) => {
      loaded = module.default
    })
  return LazyPage
}

/** One whose file comes as soon as the first picture is drawn: nobody waits for it, also when the manager is gone by then. */
export function prefetchedPage(load: PageImport): AnyPage {
  const page = lazyPage(load)
  if (page.load) prefetchQueue.push(page.load)
  return page
}

/** Loads them all, one after the other. */
export async function prefetchPages() {
  for (const load of prefetchQueue) await load().catch(() => {}) // whoever opens the page is told why
}
