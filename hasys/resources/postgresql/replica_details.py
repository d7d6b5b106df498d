"""The details that a node reports about its replica, which independent tasks contribute."""

from collections.abc import Callable

from hasys.v1 import objects_pb2 as pb


class ReplicaDetails:
    """The parts of one ``PostgreSQLReplica`` message.

    Every change is written to the store, so a task must limit how often it sets a value that keeps changing.
    """

    def __init__(self) -> None:
        self.on_change: Callable[[], None] = lambda: None
        self._parts: dict[str, pb.PostgreSQLReplica] = {}

    def set(self, part: str, fields: pb.PostgreSQLReplica) -> None:
        """Replace the fields that the task called ``part`` reports. An empty message removes them."""
        if fields != self._parts.get(part, pb.PostgreSQLReplica()):
            self._parts[part] = fields
            self.on_change()

    def merged(self) -> pb.PostgreSQLReplica:
        """Return the fields of all parts."""
        result = pb.PostgreSQLReplica()
        for fields in self._parts.values():
            result.MergeFrom(fields)
        return result
