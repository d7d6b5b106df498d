declare module 'virtual:labels' {
  const translations: { labels: Record<string, string>; eventTemplates: Record<string, string> }
  export default translations
}
declare module 'virtual:reasons' {
  const eventTemplates: [reason: string, text: string, term: string][]
  export default eventTemplates
}
declare module 'virtual:meanings' {
  const meanings: Record<string, string>
  export default meanings
}
