// Pure functions for the location of a repository and its secrets, as a form holds them.

export const REPOSITORY_KINDS = ['directory', 'sftp', 's3', 'rest'] as const
export type RepositoryKind = (typeof REPOSITORY_KINDS)[number]

export interface RepositoryValues {
  readonly location: string
  /** The access key ID for S3, or the user of a REST server. */
  readonly user: string
  readonly password: string
  readonly sshKey: string
  readonly region: string
  /** The certificate of a private CA. */
  readonly authority: string
}

export const NO_REPOSITORY: RepositoryValues = {
  location: '',
  user: '',
  password: '',
  sshKey: '',
  region: '',
  authority: '',
}

const VARIABLES = {
  s3: ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY', 'AWS_DEFAULT_REGION'],
  rest: ['RESTIC_REST_USERNAME', 'RESTIC_REST_PASSWORD'],
}
/** There are 32 characters, so each is equally likely. The letters that resemble digits are left out. */
const ALPHABET = '0123456789abcdefghjkmnpqrstvwxyz'

export function getRepositoryKind(location: string): RepositoryKind | undefined {
  return REPOSITORY_KINDS.find((kind) => location.trim().startsWith(kind === 'directory' ? '/' : `${kind}:`))
}

/** Return whether the location contains a password, which a task would keep in its command line. */
export function containsPassword(location: string): boolean {
  return /^\w+:(?:\w+:)?\/\/[^/@:]*:[^@]*@|^\w+:[^/@:]*:[^/@]*@/.test(location.trim())
}

export const isValidLocation = (location: string) =>
  getRepositoryKind(location) !== undefined && !containsPassword(location)

/** Return the secrets of a task. An empty one is left out, so that the nodes use the one that they have. */
export function toSecrets(values: RepositoryValues, passphrase: string): Record<string, string> {
  const kind = getRepositoryKind(values.location)
  const secrets: Record<string, string> = passphrase ? { 'passphrase-file': passphrase } : {}
  if (kind === 'sftp' && values.sshKey.trim()) secrets['secret-file'] = `${values.sshKey.trim()}\n`
  if (kind === 's3' || kind === 'rest') {
    const texts = [values.user.trim(), values.password, values.region.trim()]
    const lines = VARIABLES[kind].map((name, index) => (texts[index] ? `${name}="${texts[index]}"\n` : ''))
    const content = lines.join('') + values.authority.trim()
    if (content) secrets['secret-file'] = content
  }
  return secrets
}

/** Return a passphrase of 150 random bits that can be copied from paper. */
export function generatePassphrase(): string {
  const createBlock = () =>
    Array.from(crypto.getRandomValues(new Uint8Array(5)), (byte) => ALPHABET[byte % ALPHABET.length]).join('')
  return Array.from({ length: 6 }, createBlock).join('-')
}

/** Add the fingerprint that an SFTP server must have. With an empty one, even `--yes` trusts no new server. */
export function withHostKey(secrets: Record<string, string>, location: string, fingerprint: string) {
  if (getRepositoryKind(location) !== 'sftp') return secrets
  return { ...secrets, 'secret-file': `${secrets['secret-file'] ?? ''}HOST_KEY=${fingerprint}\n` }
}
