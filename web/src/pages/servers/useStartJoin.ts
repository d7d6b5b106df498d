import { useMutation } from '@tanstack/react-query'
import { useLocation } from 'wouter'
import { rpc } from '../../api/client'
import { type Task, Tasks } from '../../generated/hasys/v1/api_pb'
import { hasOnlyOutput, parseJoinTask } from '../../state/servers'
import { submitTask, type TaskSpec } from '../../state/tasks'
import { POLL_MS } from './hooks'
import { joinPath } from './paths'

/** The number of polls after which the progress page opens even without a token. */
const MAX_POLLS = 40

/** Start a task that issues a join token, and open its progress. A refusal leaves the form as it is. */
export function useStartJoin(cluster: string, hasJoined = false) {
  const [, navigate] = useLocation()
  return useMutation({
    async mutationFn(spec: TaskSpec): Promise<Task> {
      let task = await submitTask(cluster, spec)
      for (
        let poll = 0;
        !hasJoined &&
        poll < MAX_POLLS &&
        task.state === 'Running' &&
        !task.joinCommand &&
        !hasOnlyOutput(task);
        poll++
      ) {
        await new Promise((resolve) => setTimeout(resolve, POLL_MS / 2))
        const known = task // A replacement can restart the node's processes, so a poll may fail.
        task = await rpc(Tasks.method.get, { node: task.node, id: task.id }, cluster).catch(() => known)
      }
      if (task.state === 'Failed' && !task.joinCommand) throw new Error(task.errors)
      return task
    },
    onSuccess: (task) => navigate(joinPath(cluster, parseJoinTask(task)?.name ?? '', task)),
  })
}
