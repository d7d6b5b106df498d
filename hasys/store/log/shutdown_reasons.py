"""The exceptions with which the store process stops."""

from __future__ import annotations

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


class NodeReplaced(HasysError):
    """The peer has replaced this node with another machine, so this store must never run again."""
