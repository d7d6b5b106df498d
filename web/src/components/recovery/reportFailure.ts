import { notifications } from '@mantine/notifications'

/** Tell the user that a task was refused, after the form that requested it has closed. */
export function reportFailure(error: Error): void {
  notifications.show({ message: error.message, color: 'red', autoClose: false })
}
