"""Choose the standbys that commits wait for, or that may take over, as a pure function of the observed state."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import StandbySet
from hasys.resources.postgresql.interfaces import Peer


class Mode(Enum):
    """The replication mode."""

    SYNCHRONOUS = auto()
    QUORUM = auto()
    ASYNCHRONOUS = auto()


@dataclass(frozen=True, slots=True)
class Policy:
    """The replication settings of the resource."""

    mode: Mode = Mode.SYNCHRONOUS
    allow_alone: bool = True
    allow_remote: bool = True
    """Whether a replica at a remote site becomes the synchronous standby if no other standby is available."""
    max_lag: float = 10.0
    """The seconds by which a member of a set of several standbys, or an asynchronous standby, may lag."""


@dataclass(frozen=True, slots=True)
class Observation:
    """The state of the standbys at one moment."""

    peers: Sequence[Peer]
    caught_up: Sequence[str] = ()
    """The standbys that commits could wait for now, the most advanced first and remote ones last."""
    joinable: Collection[str] = ()
    """The standbys that may join a quorum or the asynchronous standbys now."""
    within_lag: Collection[str] = ()
    """The standbys that may stay in a quorum or among the asynchronous standbys."""
    releasing: Collection[str] = ()
    """The standbys that have asked to be released, because their files are about to be changed."""
    stalled: Collection[str] = ()
    """The standbys for which commits have waited too long."""
    may_retry: bool = True
    """Whether the backoff after a failed attempt to add a standby has passed."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The standbys that the primary should have."""

    standbys: StandbySet
    cause: str = ""
    """Why the standbys that are missing from the set are dropped."""


def quorum_of(names: Collection[str]) -> StandbySet:
    """Return the set in which a commit waits until a majority of the primary and these standbys has it."""
    return StandbySet(tuple(sorted(names)), (len(names) + 1) // 2)


def select_standbys(current: StandbySet, policy: Policy, seen: Observation) -> Selection:
    """Return the standbys that the primary should have, which are ``current`` if nothing should change."""
    peers = {peer.name: peer for peer in seen.peers}
    destination = next((peer.name for peer in seen.peers if peer.is_destination), "")
    unusable, cause = _find_unusable(current, policy, seen)
    candidates = [
        name
        for name in seen.caught_up
        if name not in unusable and (policy.allow_remote or name == destination or not peers[name].is_remote)
    ]
    if destination and current == quorum_of([destination]) and not unusable:
        return Selection(current)
    if destination in candidates and (seen.may_retry or unusable):
        return Selection(
            quorum_of([destination]),
            cause or msg("postgresql.standby_switchover_target", "a switchover to {node} is planned", node=destination),
        )
    members = [
        name
        for name, peer in peers.items()
        if name not in unusable
        and not (peer.is_remote or peer.is_lost)
        and name in (seen.within_lag if name in current.names else seen.joinable)
    ]
    mode_cause = cause or _explain_removal(current, members, policy)
    if policy.mode is Mode.ASYNCHRONOUS:
        return Selection(StandbySet(tuple(sorted(members))), mode_cause)
    if not (current.is_synchronous or seen.may_retry):
        return Selection(StandbySet(), mode_cause)
    waits_for_remote = not unusable and any(peers[name].is_remote for name in current.names)
    if waits_for_remote and candidates and not peers[candidates[0]].is_remote:
        return Selection(
            quorum_of(candidates[:1]),
            msg(
                "postgresql.local_standby_returned",
                "{node} is available again at the site of the primary",
                node=candidates[0],
            ),
        )
    if policy.mode is Mode.QUORUM and members:
        return Selection(quorum_of(members), mode_cause)
    if not current.is_synchronous or unusable or (len(current.names) > 1 and candidates):
        return Selection(quorum_of(candidates[:1]), mode_cause)
    return Selection(current)


def _find_unusable(current: StandbySet, policy: Policy, seen: Observation) -> tuple[set[str], str]:
    """Return the members that must leave the set in every mode, and the reason."""
    peers, members = {peer.name: peer for peer in seen.peers}, set(current.names)
    if removed := members - set(peers):
        return removed, msg("postgresql.standby_left_group", "the node has left the group")
    if released := members.intersection(seen.releasing):
        return released, msg("postgresql.standby_needs_rebuild", "its replica must be rebuilt")
    remote = {name for name in members if peers[name].is_remote and not peers[name].is_destination}
    if remote and not policy.allow_remote:
        return remote, msg("postgresql.standby_is_remote", "it is at a remote site")
    if seen.stalled and (policy.allow_alone or set(seen.caught_up) - set(seen.stalled)):
        return set(seen.stalled), msg(
            "postgresql.standby_stalled", "commits are waiting, and the standby acknowledges no WAL"
        )
    return set(), ""


def _explain_removal(current: StandbySet, members: Collection[str], policy: Policy) -> str:
    if policy.mode is not Mode.SYNCHRONOUS and not set(current.names) <= set(members):
        return msg(
            "postgresql.standby_lagging",
            "it is unreachable or more than {seconds:g} s behind",
            seconds=policy.max_lag,
        )
    return msg("postgresql.replication_mode_changed", "the replication mode has changed")


def describe_standbys(standbys: StandbySet, max_lag: float) -> str:
    """Return the text of the event for a new set of standbys."""
    names = ", ".join(standbys.names)
    if not standbys.is_synchronous:
        return msg(
            "postgresql.asynchronous_standbys_added",
            "{names} can take over, with the loss of up to about {seconds:g} s of commits",
            names=names,
            seconds=max_lag,
        )
    if len(standbys.names) > 1:
        return msg(
            "postgresql.quorum_standbys_added",
            "commits wait for {count} of the standbys {names}, which can take over",
            count=standbys.acknowledgements,
            names=names,
        )
    return msg(
        "postgresql.synchronous_standby_added",
        "{node} is the synchronous standby; it has every acknowledged commit and can take over",
        node=names,
    )


def describe_drop(node: str, previous: StandbySet, cause: str) -> str:
    """Return the text of the event for a standby that has left the set ``previous``."""
    if previous == quorum_of([node]):
        return msg(
            "postgresql.synchronous_standby_dropped",
            t"{node} is no longer the synchronous standby and cannot take over: {cause}",
        )
    return msg("postgresql.standby_dropped", t"{node} can no longer take over: {cause}")
