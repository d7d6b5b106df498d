export default import.meta.glob<Record<string, unknown>>('./en/*.json', { import: 'default', eager: true })
