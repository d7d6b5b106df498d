"""Inject concurrent writes and lost responses into API requests."""

from collections.abc import Callable
from uuid import uuid4

from hasys.model.errors import Unknown
from hasys.store.interfaces import ApplyResult
from hasys.v1 import store_pb2
from tests.support.api.cluster import Cluster
from tests.support.messages import english


class ConcurrentWriter:
    """A writer that commits mutations immediately, as another client would."""

    def __init__(self, cluster: Cluster) -> None:
        self._engine = cluster.members["n1"].engine

    def write(self, *mutations: store_pb2.Mutation) -> None:
        command = store_pb2.Command(id=f"other-{uuid4()}", actor="other", mutations=mutations)
        response = self._engine.apply_now(command.SerializeToString()).response
        assert store_pb2.Outcome.FromString(response).done


def lose_first_response(
    cluster: Cluster, after_loss: Callable[[], None] = lambda: None, *, commit: bool = True
) -> None:
    """Make the next proposal lose its response.

    The proposal is committed first if ``commit`` is true. ``after_loss`` runs before the error is raised.
    """
    engine = cluster.members["n1"].engine
    original = engine.propose

    async def propose(command: bytes, *, timeout: float) -> ApplyResult:
        setattr(engine, "propose", original)  # noqa: B010  # replaces a method
        if commit:
            await original(command, timeout=timeout)
        after_loss()
        raise Unknown(english("proposal.leader_changed"))

    setattr(engine, "propose", propose)  # noqa: B010


def before_next_proposal(cluster: Cluster, action: Callable[[], None]) -> None:
    """Run ``action`` after the next request has been checked, and before its write is committed."""
    engine = cluster.members["n1"].engine
    original = engine.propose

    async def propose(command: bytes, *, timeout: float) -> ApplyResult:
        setattr(engine, "propose", original)  # noqa: B010  # replaces a method
        action()
        return await original(command, timeout=timeout)

    setattr(engine, "propose", propose)  # noqa: B010
