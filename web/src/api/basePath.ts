/** Where the addresses of the page begin: empty, or as in `/hasys` below the path of a reverse proxy. */
export const BASE_PATH = globalThis.document?.querySelector<HTMLMetaElement>('meta[name=root]')?.content ?? ''
