"""Who belongs to the cluster, by a key of etcd. Members of node.yaml count until that key is written.

Nobody's vote depends on it, for etcd has the majority: any number of members will do, and one at a time joins or goes.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from google.protobuf.message import DecodeError

from hasys.config import Member
from hasys.model.errors import Refused, Unavailable
from hasys.store.etcd.keys import LogCorrupt
from hasys.store.raft.membership import Membership


class EtcdMembership:
    """The members with a store, as of a revision of the key."""

    def __init__(self, name: str, seed: tuple[Member, ...]) -> None:
        self._name = name
        self.revision = 0
        """Of the key; 0: nobody has changed the members yet."""
        self.current = Membership(seed)

    @property
    def explicit_members(self) -> tuple[Member, ...] | None:
        return self.current.members if self.revision else None

    @property
    def includes_self(self) -> bool:
        return self.current.get(self._name) is not None

    def update(self, revision: int, value: bytes) -> bool:
        """The key as etcd tells it; False: that was known. Raises :class:`LogCorrupt`."""
        if revision <= self.revision:
            return False
        try:
            self.revision, self.current = revision, Membership.decode(value)
        except DecodeError as e:
            raise LogCorrupt(f"the key of the members has {value[:80]!r}") from e
        return True

    def with_member(self, member: Member) -> Membership | None:
        """New, or at other addresses; None: it is there already. Raises ``Refused``."""
        existing = self.current.get(member.name)
        if existing == member:
            return None
        if existing is None:
            return replace(self.current, members=(*self.current.members, member))
        existing.check_update(member)
        return self.current.with_addresses(member)

    def without(self, name: str, live: Collection[str]) -> Membership:
        """Who is left. Raises ``Refused``."""
        if self.current.get(name) is None:
            raise Refused(f"{name} is no member of the store")
        remaining = self.current.without(name)
        if not set(remaining.names) & set(live):
            raise Refused(f"cannot remove {name}: no other member with a store answers")
        return remaining

    def require_leader(self, is_leader: bool) -> None:
        """Raises ``Unavailable``: only the leader changes the members."""
        if not is_leader:
            raise Unavailable(f"{self._name} does not lead")
