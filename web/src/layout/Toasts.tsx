import '@mantine/notifications/styles.css'
import { Notifications } from '@mantine/notifications'

/** Render the container for toast messages. */
export default function Toasts() {
  return <Notifications position="bottom-right" />
}
