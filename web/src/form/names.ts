// Pure functions that derive a technical name from a display name.
import { DISPLAY_NAME_LABEL } from '../state/displayName'
import { type Manifest, withLabel } from './manifests'

/** The limit leaves room for the suffixes of the group's resources. */
const MAX_LENGTH = 40
export const MAX_DISPLAY_NAME_LENGTH = 60

// The Revised Romanization of the initial, the vowel and the final of a Hangul syllable, in Unicode order.
const INITIALS = 'g,kk,n,d,tt,r,m,b,pp,s,ss,,j,jj,ch,k,t,p,h'.split(',')
const VOWELS = 'a,ae,ya,yae,eo,e,yeo,ye,o,wa,wae,oe,yo,u,wo,we,wi,yu,eu,ui,i'.split(',')
const FINALS = ',k,k,k,n,n,n,t,l,k,m,l,l,l,p,l,m,p,p,t,t,ng,t,t,k,t,p,t'.split(',')

function romanize(syllable: string): string {
  const index = syllable.charCodeAt(0) - '가'.charCodeAt(0)
  const open = Math.floor(index / FINALS.length)
  return `${INITIALS[Math.floor(open / VOWELS.length)]}${VOWELS[open % VOWELS.length]}${FINALS[index % FINALS.length]}`
}

/** Return an unused technical name. `fallback` serves for a script that has no Latin spelling here. */
export function deriveName(text: string, isTaken: (name: string) => boolean, fallback = 'service'): string {
  const latin = text
    .normalize('NFC')
    .replace(/[가-힣]/g, romanize)
    .normalize('NFKD')
    .replace(/\p{M}/gu, '')
    .toLowerCase()
  const base =
    latin
      .replace(/[^a-z0-9]+/g, '-')
      .replace(/^-/, '')
      .slice(0, MAX_LENGTH)
      .replace(/-$/, '') || fallback
  let name = base
  for (let number = 2; isTaken(name); number++) name = `${base}-${number}`
  return name
}

export const isValidName = (name: string) => /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(name)

/** Return the object with this display name. An empty text removes the name. */
export const withDisplayName = (manifest: Manifest, text: string): Manifest =>
  withLabel(manifest, DISPLAY_NAME_LABEL, text)
