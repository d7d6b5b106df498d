export default import.meta.glob<Record<string, unknown>>('./ko/*.json', { import: 'default', eager: true })
