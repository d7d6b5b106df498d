// Translation of server messages into the user's language. This is the browser's equivalent of
// hasys/cli/language.py. Servers write English. Korean comes from templates with placeholders, and text
// without a template stays in English.

const PLACEHOLDER = /\{(\w+)\}/g
const WORD = /(?<![\p{L}\p{N}_])[A-Za-z]+(?![\p{L}\p{N}_])/gu
/** Placeholders whose value is itself a message or term of hasys, and is therefore translated too. */
const NESTED_PLACEHOLDERS = new Set(['cause', 'more', 'state'])
/**
 * The actor of an operation: a single word, or the name of a user on whose behalf a manager made the request.
 */
const ACTOR = '(?:\\S+?|\\S[^:;]*? via \\S+?)'
const USER_INPUT = `(?:'[^'\\n]*'|"[^"\\n]*"|\\S+?)`
/** The separators that join messages, from the lowest precedence to the highest. */
const SEPARATORS = ['\n', '; ', ': ', ', ']
/** The text after this pattern is the output of a program and is not translated. */
const PROGRAM_OUTPUT = /(?:exit status \d+(?: \([^)]*\))?|killed by (?:signal )?\w+): /
const MAX_CACHE_SIZE = 2000

class Template {
  readonly weight: number
  readonly indexWord: string
  private readonly literals: string[]
  private pattern: RegExp | undefined

  constructor(
    readonly text: string,
    private readonly translation: string,
  ) {
    this.literals = text.split(PLACEHOLDER).filter((part, index) => index % 2 === 0 && part)
    this.weight = this.literals.reduce((sum, part) => sum + part.length, 0)
    const words = text.replace(PLACEHOLDER, '_').match(WORD) ?? []
    this.indexWord = words.reduce((longest, word) => (word.length > longest.length ? word : longest), '')
  }

  match(text: string, translate: (text: string) => string): string | undefined {
    if (!this.literals.every((part) => text.includes(part))) return undefined
    this.pattern ??= this.compile()
    const groups = this.pattern.exec(text)?.groups
    if (!groups) return undefined
    return this.translation.replace(PLACEHOLDER, (placeholder, name: string) => {
      const value = groups[name]
      return value === undefined ? placeholder : NESTED_PLACEHOLDERS.has(name) ? translate(value) : value
    })
  }

  private compile(): RegExp {
    const seen = new Set<string>()
    const parts = this.text.split(PLACEHOLDER).map((part, index) => {
      if (index % 2 === 0) return part.replace(/[.*+?^${}()|[\]\\/-]/g, '\\$&')
      if (seen.has(part)) return `\\k<${part}>`
      seen.add(part)
      return `(?<${part}>${getPlaceholderPattern(part, this.text)})`
    })
    return new RegExp(`^${parts.join('')}$`)
  }
}

function getPlaceholderPattern(name: string, text: string): string {
  if (name === 'cause' || name === 'more') return text.includes('; ') ? '.+' : '(?:(?!; ).)+'
  if (name === 'names') return '\\S+?(?:, \\S+?)*'
  if (name === 'actor') return ACTOR
  return name === 'text' ? USER_INPUT : '\\S+?'
}

export class MessageCatalog {
  private readonly exact = new Map<string, string>()
  private readonly templates = new Map<string, Template[]>()
  private readonly cache = new Map<string, string>()

  constructor(texts: Record<string, string>) {
    for (const [text, translation] of Object.entries(texts)) {
      if (!/\{\w+\}/.test(text)) {
        this.exact.set(text, translation)
        continue
      }
      const template = new Template(text, translation)
      this.templates.set(template.indexWord, [...(this.templates.get(template.indexWord) ?? []), template])
    }
  }

  translate = (text: string): string => {
    const cached = this.cache.get(text)
    if (cached !== undefined) return cached
    const translated = this.translateUncached(text)
    if (this.cache.size >= MAX_CACHE_SIZE) this.cache.clear()
    this.cache.set(text, translated)
    return translated
  }

  private translateUncached(text: string): string {
    const outputMatch = PROGRAM_OUTPUT.exec(text)
    if (outputMatch) {
      const end = outputMatch.index + outputMatch[0].length
      return `${this.translate(text.slice(0, end - 2))}: ${text.slice(end)}`
    }
    return this.translateWhole(text) ?? this.translateParts(text) ?? text
  }

  private translateWhole(text: string): string | undefined {
    const exact = this.exact.get(text)
    if (exact !== undefined) return exact
    const words = new Set(['', ...(text.match(WORD) ?? [])])
    const candidates = [...words].flatMap((word) => this.templates.get(word) ?? [])
    candidates.sort((a, b) => b.weight - a.weight || (a.text < b.text ? -1 : 1))
    for (const template of candidates) {
      const translated = template.match(text, this.translate)
      if (translated !== undefined) return translated
    }
    return undefined
  }

  private translateParts(text: string): string | undefined {
    for (const separator of SEPARATORS) {
      const index = text.indexOf(separator)
      if (index < 0) continue
      const [head, tail] = [text.slice(0, index), text.slice(index + separator.length)]
      const [first, rest] = [this.translate(head), this.translate(tail)]
      if (first !== head || rest !== tail) return first + separator + rest
    }
    return undefined
  }
}

let koreanCatalog: MessageCatalog | undefined

export function loadKoreanCatalog(texts: Record<string, string>) {
  koreanCatalog = new MessageCatalog(texts)
}

/** Translate a server message into `language`. */
export function translateServerMessage(text: string, language: string): string {
  return language === 'ko' && koreanCatalog && text ? koreanCatalog.translate(text) : text
}
