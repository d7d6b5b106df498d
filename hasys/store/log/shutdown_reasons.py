"""The exceptions with which the store process stops."""

from collections.abc import Mapping

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.store.log.membership import Membership


class DiskFailed(HasysError):
    """The journal's disk has failed, so this member must stop. The message names the directory and the error."""


class TakeOverAsSite(HasysError):
    """The log's cluster generation has ended with an entry that names this member as the successor."""


_NO_MEMBERS = Membership(())


class YieldToSite(HasysError):
    """Another site has taken over and this site serves nothing, so this member must archive its log."""

    def __init__(self, successor: str, members: Membership = _NO_MEMBERS, *, to_survivor: bool = False) -> None:
        super().__init__(
            msg(
                "store_process.yielding",
                "{node} has taken over; this member archives its log and resyncs",
                node=successor,
            )
        )
        self.members, self.to_survivor = members, to_survivor


class CompeteWithSurvivor(HasysError):
    """A survivor has left this member behind, but may lack its writes (:mod:`hasys.store.left_behind`)."""

    def __init__(self, survivor: str, members: Membership, held: Mapping[str, int], *, has_writes: bool) -> None:
        """Without ``has_writes``, it depends on whether one of the groups in ``held`` has already started."""
        super().__init__(
            msg(
                "store_process.competing",
                "{node} has continued alone, but this member may have newer data; its store restarts",
                node=survivor,
            )
        )
        self.survivor, self.members, self.held, self.has_writes = survivor, members, held, has_writes


class NodeReplaced(HasysError):
    """The peer has replaced this node with another machine, so this store must never run again."""
