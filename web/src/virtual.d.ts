declare module 'virtual:korean' {
  const texts: Record<string, string>
  export default texts
}
declare module 'virtual:reasons' {
  const failoverText: [reason: string, text: string][]
  export default failoverText
}
declare module 'virtual:meanings' {
  const meanings: Record<string, string>
  export default meanings
}
