"""Track the cluster's membership in an etcd key. Until that key is written, the members in node.yaml apply.

No vote depends on the membership, because etcd provides the majority. Any number of members is valid, and members join
or leave one at a time.
"""

from collections.abc import Collection
from dataclasses import replace

from google.protobuf.message import DecodeError

from hasys.config import Member
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable
from hasys.store.etcd.keys import LogCorrupt
from hasys.store.log.membership import Membership


class EtcdMembership:
    """The members that run a store, as of one revision of the membership key."""

    def __init__(self, name: str, seed: tuple[Member, ...]) -> None:
        self._name = name
        self.revision = 0
        """The revision of the key, or 0 if the membership has never changed."""
        self.current = Membership(seed)

    @property
    def members_stored_in_etcd(self) -> tuple[Member, ...] | None:
        """The members that the key lists, or None while node.yaml still defines them."""
        return self.current.members if self.revision else None

    @property
    def includes_self(self) -> bool:
        return self.current.get(self._name) is not None

    def apply_members_key(self, revision: int, value: bytes) -> bool:
        """Record the key's value, and return False if the revision was already known. Raises :class:`LogCorrupt`."""
        if revision <= self.revision:
            return False
        try:
            self.revision, self.current = revision, Membership.decode(value)
        except DecodeError as e:
            raise LogCorrupt(
                msg("etcd_log.invalid_members_key", "invalid members key: {output!r}", output=value[:80])
            ) from e
        return True

    def with_member(self, member: Member) -> Membership | None:
        """Return the membership with the member added or its addresses updated, or None if nothing would change.

        Raises ``Refused``.
        """
        existing = self.current.get(member.name)
        if existing == member:
            return None
        if existing is None:
            return replace(self.current, members=(*self.current.members, member))
        existing.check_role_and_site_unchanged(member)
        return self.current.with_addresses(member)

    def without_member(self, name: str, live: Collection[str]) -> Membership:
        """Return the membership without the named member. Raises ``Refused``."""
        if self.current.get(name) is None:
            raise Refused(msg("consensus.unknown_member", "{node} is not a member of the store", node=name))
        remaining = self.current.without_member(name)
        if not set(remaining.names) & set(live):
            raise Refused(
                msg(
                    "etcd_engine.last_store",
                    "cannot remove {node}: no other member with a store is reachable",
                    node=name,
                )
            )
        return remaining

    def require_leader(self, is_leader: bool) -> None:
        """Raise ``Unavailable`` unless this member leads. Only the leader changes the membership."""
        if not is_leader:
            raise Unavailable(msg("consensus.node_not_leader", "{node} is not the leader", node=self._name))
