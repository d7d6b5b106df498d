"""Why a member cannot go on."""

from __future__ import annotations

from hasys.model.errors import HasysError
from hasys.store.raft.membership import Membership


class DiskFailed(HasysError):
    """The journal's disk failed: this member must stop. The text names folder and error."""


class TakeOverAsSite(HasysError):
    """The history of this member's log has ended with the word that it begins the next one."""


_NO_MEMBERS = Membership(())


class YieldToSite(HasysError):
    """Another site has taken over, and this one serves nothing: its log is to be set aside."""

    def __init__(self, successor: str, members: Membership = _NO_MEMBERS) -> None:
        super().__init__(f"{successor} has taken over: this member sets its log aside, and copies that one")
        self.members = members
