// The SMS and chat services that have a form of their own. Each form builds an Apprise URL.

interface ServiceForm {
  /** The keys of the fields' labels. */
  fields: string[]
  buildUrl: (values: string[], language: string) => string
}

const splitList = (text: string) =>
  text
    .split(/[,;]/)
    .map((item) => item.trim())
    .filter(Boolean)

/** Other countries have numbers that begin with 010 too, so only the Korean page completes them. */
function toPhoneNumber(text: string, language: string): string {
  const number = text.replace(/\(0\)|[^\d+]/g, '').replace(/^\+820/, '+82')
  return language === 'ko' ? number.replace(/^0(?=10\d{8}$)/, '+82') : number
}

export const SERVICE_FORMS = {
  twilio: {
    fields: ['accountSid', 'authToken', 'fromPhone', 'toPhones'],
    buildUrl: ([account = '', token = '', from = '', to = ''], language) => {
      const numbers = [from, ...splitList(to)].map((text) => toPhoneNumber(text, language))
      return `twilio://${account}:${token}@${numbers.join('/')}`
    },
  },
  chat: { fields: ['chatUrl'], buildUrl: ([url = '']) => url },
  telegram: { fields: ['botToken', 'chatId'], buildUrl: ([token, chat]) => `tgram://${token}/${chat}` },
  microsoft: {
    fields: ['tenantId', 'clientId', 'clientSecret', 'sender', 'recipients'],
    buildUrl: ([tenant = '', client = '', secret = '', from = '', to = '']) =>
      `azure://${from}/${[tenant, client, secret, ...splitList(to)].map(encodeURIComponent).join('/')}`,
  },
  other: { fields: ['serviceUrl'], buildUrl: ([url = '']) => url },
} satisfies Record<string, ServiceForm>

export type ServiceKind = keyof typeof SERVICE_FORMS

/** Return the URL for the entered values, or an empty text while a value is missing. */
export function buildServiceUrl(kind: ServiceKind, values: Record<string, string>, language = 'en'): string {
  const { fields, buildUrl } = SERVICE_FORMS[kind]
  const entered = fields.map((field) => values[field]?.trim() ?? '')
  return entered.every(Boolean) ? buildUrl(entered, language) : ''
}
