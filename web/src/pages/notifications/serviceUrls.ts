// The SMS and chat services that have a form of their own. Each form builds an Apprise URL.

interface ServiceForm {
  /** The keys of the fields' labels. */
  fields: string[]
  buildUrl: (values: string[]) => string
}

const toPhoneNumber = (text: string) => text.replace(/[^\d+]/g, '')
const toPhoneNumbers = (text: string) => text.split(/[,;]/).map(toPhoneNumber).filter(Boolean)

export const SERVICE_FORMS = {
  twilio: {
    fields: ['accountSid', 'authToken', 'fromPhone', 'toPhones'],
    buildUrl: ([account = '', token = '', from = '', to = '']) =>
      `twilio://${account}:${token}@${[toPhoneNumber(from), ...toPhoneNumbers(to)].join('/')}`,
  },
  chat: { fields: ['chatUrl'], buildUrl: ([url = '']) => url },
  telegram: { fields: ['botToken', 'chatId'], buildUrl: ([token, chat]) => `tgram://${token}/${chat}` },
  other: { fields: ['serviceUrl'], buildUrl: ([url = '']) => url },
} satisfies Record<string, ServiceForm>

export type ServiceKind = keyof typeof SERVICE_FORMS

/** Return the URL for the entered values, or an empty text while a value is missing. */
export function buildServiceUrl(kind: ServiceKind, values: Record<string, string>): string {
  const { fields, buildUrl } = SERVICE_FORMS[kind]
  const entered = fields.map((field) => values[field]?.trim() ?? '')
  return entered.every(Boolean) ? buildUrl(entered) : ''
}
