/** The prefix of all URLs of the application: empty, or a path such as `/hasys` behind a reverse proxy. */
export const BASE_PATH = globalThis.document?.querySelector<HTMLMetaElement>('meta[name=root]')?.content ?? ''
