import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { Alert } from '@mantine/core'
import { rpc } from '../../api/client'
import {
  type ContactSchema,
  Notifications,
  type TestResponse,
  TestResponseSchema,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'

/** Send a test message. Invalid settings are reported like a failed delivery. */
export function sendTest(contact: MessageInitShape<typeof ContactSchema>): Promise<TestResponse> {
  return rpc(Notifications.method.test, contact).catch((error: Error) =>
    create(TestResponseSchema, { answer: error.message }),
  )
}

/** Show the response of the remote service verbatim. */
export function TestResult({ result }: { result: TestResponse }) {
  const { t } = useI18n()
  return (
    <Alert color={result.sent ? 'green' : 'red'} mt="xs" p="xs" role="status">
      {t(result.sent ? 'notifications.sent' : 'notifications.notSent')} {result.answer}
    </Alert>
  )
}
