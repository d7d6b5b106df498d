import { type ComponentType, lazy, useState } from 'react'

// biome-ignore lint/suspicious/noExplicitAny: each page declares its own route parameters
export type AnyPage = ComponentType<any> & { load?: () => Promise<unknown> }
type PageImport = () => Promise<{ default: AnyPage }>

const prefetchQueue: (() => Promise<unknown>)[] = []

/** Create a page whose code loads when the user opens it. */
export function lazyPage(load: PageImport): AnyPage {
  let loaded: AnyPage | undefined
  const suspending = lazy(load)
  // biome-ignore lint/correctness/noComponentHookFactories: this runs once for each page, when the route list is built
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

/**
 * Create a page whose code loads right after the first render. It then opens without delay, even if the
 * manager has become unreachable.
 */
export function prefetchedPage(load: PageImport): AnyPage {
  const page = lazyPage(load)
  if (page.load) prefetchQueue.push(page.load)
  return page
}

/** Load all prefetched pages, one at a time. */
export async function prefetchPages() {
  // The error is reported when the user opens the page.
  for (const load of prefetchQueue) await load().catch(() => {})
}
