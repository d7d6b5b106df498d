// What a server says, in the language of the reader: hasys/cli/language.py for the browser.
// Servers write English. Korean comes from templates with places for names; what they lack stays English.

const PLACE = /\{(\w+)\}/g
const WORD = /(?<![\p{L}\p{N}_])[A-Za-z]+(?![\p{L}\p{N}_])/gu
/** Places that hold a text of hasys's own, or one such word: translated too. */
const TEXTS = new Set(['cause', 'more', 'state'])
/** Who did something: one word, or the name of a person for whom a manager asked. */
const ACTOR = '(?:\\S+?|\\S[^:;]*? via \\S+?)'
const TYPED = `(?:'[^'\\n]*'|"[^"\\n]*"|\\S+?)`
/** Where texts were put together, from the loosest to the closest. */
const BETWEEN = ['\n', '; ', ': ', ', ']
/** What follows is what a program printed: it stays as it is. */
const PRINTED = /(?:exit status \d+(?: \([^)]*\))?|killed by (?:signal )?\w+): /
const REMEMBERED = 2000

class Template {
  readonly weight: number
  readonly word: string
  private readonly fixed: string[]
  private pattern: RegExp | undefined

  constructor(
    readonly text: string,
    private readonly translation: string,
  ) {
    this.fixed = text.split(PLACE).filter((part, index) => index % 2 === 0 && part)
    this.weight = this.fixed.reduce((sum, part) => sum + part.length, 0)
    const words = text.replace(PLACE, '_').match(WORD) ?? []
    this.word = words.reduce((longest, word) => (word.length > longest.length ? word : longest), '')
  }

  match(text: string, said: (text: string) => string): string | undefined {
    if (!this.fixed.every((part) => text.includes(part))) return undefined
    this.pattern ??= this.compiled()
    const found = this.pattern.exec(text)?.groups
    if (!found) return undefined
    return this.translation.replace(PLACE, (place, name: string) => {
      const value = found[name]
      return value === undefined ? place : TEXTS.has(name) ? said(value) : value
    })
  }

  private compiled(): RegExp {
    const seen = new Set<string>()
    const parts = this.text.split(PLACE).map((part, index) => {
      if (index % 2 === 0) return part.replace(/[.*+?^${}()|[\]\\/-]/g, '\\$&')
      if (seen.has(part)) return `\\k<${part}>`
      seen.add(part)
      return `(?<${part}>${shape(part, this.text)})`
    })
    return new RegExp(`^${parts.join('')}$`)
  }
}

function shape(name: string, text: string): string {
  if (name === 'cause' || name === 'more') return text.includes('; ') ? '.+' : '(?:(?!; ).)+'
  if (name === 'names') return '\\S+?(?:, \\S+?)*'
  if (name === 'actor') return ACTOR
  return name === 'text' ? TYPED : '\\S+?'
}

export class Catalogue {
  private readonly exact = new Map<string, string>()
  private readonly templates = new Map<string, Template[]>()
  private readonly known = new Map<string, string>()

  constructor(texts: Record<string, string>) {
    for (const [text, translation] of Object.entries(texts)) {
      if (!/\{\w+\}/.test(text)) {
        this.exact.set(text, translation)
        continue
      }
      const made = new Template(text, translation)
      this.templates.set(made.word, [...(this.templates.get(made.word) ?? []), made])
    }
  }

  said = (text: string): string => {
    const before = this.known.get(text)
    if (before !== undefined) return before
    const made = this.find(text)
    if (this.known.size >= REMEMBERED) this.known.clear()
    this.known.set(text, made)
    return made
  }

  private find(text: string): string {
    const printed = PRINTED.exec(text)
    if (printed) {
      const end = printed.index + printed[0].length
      return `${this.said(text.slice(0, end - 2))}: ${text.slice(end)}`
    }
    return this.whole(text) ?? this.inParts(text) ?? text
  }

  private whole(text: string): string | undefined {
    const exact = this.exact.get(text)
    if (exact !== undefined) return exact
    const words = new Set(['', ...(text.match(WORD) ?? [])])
    const fitting = [...words].flatMap((word) => this.templates.get(word) ?? [])
    fitting.sort((a, b) => b.weight - a.weight || (a.text < b.text ? -1 : 1))
    for (const one of fitting) {
      const said = one.match(text, this.said)
      if (said !== undefined) return said
    }
    return undefined
  }

  private inParts(text: string): string | undefined {
    for (const between of BETWEEN) {
      const at = text.indexOf(between)
      if (at < 0) continue
      const [head, tail] = [text.slice(0, at), text.slice(at + between.length)]
      const [first, rest] = [this.said(head), this.said(tail)]
      if (first !== head || rest !== tail) return first + between + rest
    }
    return undefined
  }
}

let korean: Catalogue | undefined

export function learnKorean(texts: Record<string, string>) {
  korean = new Catalogue(texts)
}

/** A text of a server for somebody who reads this language. */
export function told(text: string, language: string): string {
  return language === 'ko' && korean && text ? korean.said(text) : text
}
