// Runs before anything is drawn, while the page itself is still on its way.
// Where the browser forbids storage, even a look at it fails. Choices then last as long as the page does.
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

// A dark page does not begin with a white flash.
const storedScheme = localStorage.getItem('mantine-color-scheme-value')
const prefersDark = matchMedia('(prefers-color-scheme: dark)').matches
document.documentElement.dataset.mantineColorScheme =
  storedScheme === 'light' || storedScheme === 'dark' ? storedScheme : prefersDark ? 'dark' : 'light'

// Below the path of a reverse proxy all addresses begin with it: see src/api/root.ts.
const basePath = document.querySelector('meta[name=root]')?.content ?? ''

// What the page needs first is asked for now: its words, who looks at it, and the live picture.
const preferredLanguage = localStorage.getItem('hasys-language') ?? navigator.language
const language = preferredLanguage.toLowerCase().startsWith('ko') ? 'ko' : 'en'
document.documentElement.lang = language
const translationFiles = document.querySelector(`meta[name="words-${language}"]`)?.content
for (const href of translationFiles?.split(' ') ?? [])
  document.head.append(
    Object.assign(document.createElement('link'), { rel: 'modulepreload', href: basePath + href }),
  )

const socket = new WebSocket(
  `${location.protocol === 'http:' ? 'ws' : 'wss'}://${location.host}${basePath}/api/live`,
)
socket.binaryType = 'arraybuffer'
const messages = []
window.hasysFirst = {
  socket,
  messages,
  /** The first message; undefined: there will be none. */
  firstMessage: new Promise((resolve) => {
    socket.onmessage = ({ data }) => {
      messages.push(data)
      resolve(data)
    }
    socket.onclose = () => resolve()
  }),
  visitor: fetch(`${basePath}/api/hasys.manager.v1.Door/Look`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/protobuf' },
    credentials: 'same-origin',
  }),
}
window.hasysFirst.visitor.catch(() => {}) // whoever takes it says so
