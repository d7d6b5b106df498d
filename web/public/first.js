// This script runs before the first render, while the application is still loading. If the browser blocks
// storage, even reading it throws. Preferences are then kept in memory for the lifetime of the page.
for (const name of ['localStorage', 'sessionStorage'])
  try {
    window[name].getItem('')
  } catch {
    const entries = new Map()
    const value = {
      getItem: (key) => entries.get(key) ?? null,
      setItem: (key, text) => entries.set(key, String(text)),
      removeItem: (key) => entries.delete(key),
      inMemory: true,
    }
    Object.defineProperty(window, name, { value })
  }

// Set the color scheme early, so that a dark page does not start with a white flash.
const storedScheme = localStorage.getItem('mantine-color-scheme-value')
const prefersDark = matchMedia('(prefers-color-scheme: dark)').matches
document.documentElement.dataset.mantineColorScheme =
  storedScheme === 'light' || storedScheme === 'dark' ? storedScheme : prefersDark ? 'dark' : 'light'

// Behind a reverse proxy, all URLs start with this path. See src/api/basePath.ts.
const basePath = document.querySelector('meta[name=root]')?.content ?? ''

// Request what the application needs first: its translations, the current user and the live snapshot.
const preferredLanguage = localStorage.getItem('hasys-language') ?? navigator.language
const language = preferredLanguage.toLowerCase().startsWith('ko') ? 'ko' : 'en'
document.documentElement.lang = language
const translationFiles = document.querySelector(`meta[name="words-${language}"]`)?.content
for (const href of translationFiles?.split(' ') ?? [])
  document.head.append(
    Object.assign(document.createElement('link'), { rel: 'modulepreload', href: basePath + href }),
  )

const socket = new WebSocket(
  `${location.protocol === 'http:' ? 'ws' : 'wss'}://${location.host}${basePath}/api/live?language=${language}`,
)
socket.binaryType = 'arraybuffer'
const messages = []
window.hasysFirst = {
  socket,
  messages,
  /** Resolves to the first message, or to undefined if the socket closes without one. */
  firstMessage: new Promise((resolve) => {
    socket.onmessage = ({ data }) => {
      messages.push(data)
      resolve(data)
    }
    socket.onclose = () => resolve()
  }),
  visitor: fetch(`${basePath}/api/hasys.manager.v1.Door/Look`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/protobuf', 'Hasys-Language': language },
    credentials: 'same-origin',
  }),
}
window.hasysFirst.visitor.catch(() => {}) // The consumer of the promise reports the error.
