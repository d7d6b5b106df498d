"""The passphrases and credentials of tasks, which are never written to a disk or returned to a caller.

A task's record has only the names of its secrets. The store keeps the values in memory until the task starts.
"""

from collections.abc import Collection

from hasys.api.schema.errors import Invalid
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api

_COMMANDS = (["data", "backup"], ["data", "backups"], ["data", "restore"])
_OPTIONS = frozenset(("passphrase-file", "secret-file"))
"""An approver cannot read a secret, so it may only go where it cannot be a script or a manifest."""


def check_secrets(spec: api.TaskSpec) -> None:
    """Raise ``Invalid`` if the task has a secret that its command could use as anything else."""
    if spec.secrets and not (spec.arguments[:2] in _COMMANDS and _OPTIONS.issuperset(spec.secrets)):
        raise Invalid(
            (), msg("task.invalid_secrets", "secrets: expected passphrase-file or secret-file, for a data command")
        )


class TaskSecrets:
    """The secrets of the tasks that have not started yet."""

    def __init__(self) -> None:
        self._by_task: dict[str, bytes] = {}

    def take_from(self, task: api.Task) -> None:
        """Move the values of the secrets out of the task."""
        self._by_task[task.id] = api.TaskSpec(secrets=task.spec.secrets).SerializeToString()
        task.spec.secrets.update(dict.fromkeys(task.spec.secrets, b""))

    def are_lost(self, task: api.Task) -> bool:
        """Return whether a waiting task can no longer start, because the store has restarted."""
        return bool(task.spec.secrets) and task.id not in self._by_task

    def pop(self, task: api.Task) -> bytes:
        """Forget the task's secrets, and return them as the runner reads them: a ``TaskSpec`` with no other field."""
        return self._by_task.pop(task.id, b"")

    def keep_only(self, task_ids: Collection[str]) -> None:
        self._by_task = {key: value for key, value in self._by_task.items() if key in task_ids}
