import { lazy, Suspense } from 'react'
import { useShownTask } from '../state/shownTask'

const TaskDialog = lazy(() => import('../components/TaskDialog'))

/** Render the task dialog while a task is shown. Its code is loaded only then. */
export function TaskDialogHost() {
  const shown = useShownTask()
  return <Suspense>{shown && <TaskDialog key={shown.task.id} {...shown} />}</Suspense>
}
