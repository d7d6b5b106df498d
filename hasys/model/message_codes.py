"""The codes that identify a message to a program in another process, so that the program need not read its text."""

from enum import StrEnum

from hasys.model.value_class import value_class


class Code(StrEnum):
    """A code that accompanies a message. The values are part of the API, and readers ignore those they do not know."""

    CERTIFICATE_EXPIRING = "CertificateExpiring"
    """In ``NodeView.message_code``: the member's certificate expires soon."""
    CERTIFICATE_REFUSED = "CertificateRefused"
    """In ``NodeView.message_code``: the member is running, but it and this one do not accept each other."""
    CLOCK_DIFFERS = "ClockDiffers"
    """In ``NodeView.message_code``: the member's clock differs from the leader's by more than a day."""
    PATH_FAULT = "PathFault"
    """In ``NodeView.message_code``: some network path to the member loses traffic."""
    NO_LEADER = "NoLeader"
    """In ``NodeView.message_code``: the member responds, and lacks nothing but a leader."""
    CUT_OFF = "CutOff"
    """In ``NodeView.message_code``: the node's own network is down, so the silence of the others means nothing."""
    ADMINISTRATOR_ONLY = "AdministratorOnly"
    """In ``Fault.code``: the value may be valid, but only an administrator can write it."""
    NOT_A_MEMBER = "NotAMember"
    """In the trailer ``hasys-reason``: the calling node has been removed from the cluster."""
    ELEVATION_REQUIRED = "ElevationRequired"
    """In the trailer ``hasys-reason``: the call would be allowed if the manager marked it as elevated."""
    UNKNOWN_KIND = "UnknownKind"
    """In the trailer ``hasys-reason``, followed by ``/KIND``: the server does not know this kind of object."""
    DATA_NEEDS_THIRD_VOTER = "DataNeedsThirdVoter"
    """In the trailer ``hasys-reason``: some replicated data does not suit the two-node policy that would result."""
    REPLY_LOST = "ReplyLost"
    """In the answer of a step: the step has run, but its reply is too large, missing or invalid."""
    TARGET_NOT_REACHED = "TargetNotReached"
    """In the answer of a step: the archive of a database ends before the target of the restore."""


class ReasonKind(StrEnum):
    """The causes of a state on which some program acts. The values are part of the API.

    Each docstring names the nodes that accompany the kind. A state that needs no special treatment has no kind.
    """

    # Why a group does not serve, or is degraded.
    LOST_NODE_UNCONFIRMED = "LostNodeUnconfirmed"
    """The group waits until this lost node is back, or is confirmed to be off."""
    TAKEOVER_POSSIBLE = "TakeoverPossible"
    """These unreachable members may have taken over without the others."""
    LAST_NODE_MODE_ENDING = "LastNodeModeEnding"
    """A node can take the group as soon as the last-node mode has ended."""
    NOT_RELEASED = "NotReleased"
    """This node still uses the resources of the group."""
    HOLDER_DISK_FAILED = "HolderDiskFailed"
    """This node cannot hand the group over, because its disk is not writable."""
    AWAITS_AGENT = "AwaitsAgent"
    """The group cannot start on this node, whose agent is not running."""
    UNMONITORED = "Unmonitored"
    """The group runs on this node without an agent."""
    REPLICA_CHOICE_NEEDED = "ReplicaChoiceNeeded"
    """After a restore, an operator must choose a replica. The node is the likely newest one, if hasys can tell."""

    # The same without a leader. The node is the one that observes this (docs/development/architecture/recovery.md).
    START_PENDING = "StartPending"
    """This node starts the group by itself after ``GroupView.starts_in``. An operator need not act."""
    FROZEN = "Frozen"
    """The group is frozen on this node, and continues if contact returns."""
    PEER_ALIVE = "PeerAlive"
    """This node does not hold the group, and its peer is alive, so the group may well be running there."""
    NOT_HELD = "NotHeld"
    """This node does not hold the group and will not start it. If the others are off, only an operator can."""
    WRITES_PAUSED = "WritesPaused"
    """The group runs on this node, and its writes continue by themselves in a few seconds."""
    WRITES_BLOCKED = "WritesBlocked"
    """The group runs on this node, but its writes wait until an operator confirms that the peer is off."""

    # Why a group would not survive the loss of its node.
    STANDBYS_UNREACHABLE = "StandbysUnreachable"
    """Without a leader: these are all other nodes of the group, and none of them responds."""
    TAKEOVER_UNRECORDED = "TakeoverUnrecorded"
    """This node has taken the group over without a leader, and the assignment still names another node."""
    NEEDED_FOR_MAJORITY = "NeededForMajority"
    """The majority needs this node, although every voter is reachable."""
    VOTERS_UNREACHABLE = "VotersUnreachable"
    """The majority needs the node of the group for as long as these voters are unreachable."""


@value_class
class Reason:
    """The cause of a state in the form on which programs decide. It accompanies the text for users."""

    kind: str = ""
    """A :class:`ReasonKind`, a kind of a later version, or ""."""
    nodes: tuple[str, ...] = ()


NO_REASON = Reason()

SAME, DIFFERENT = "same", "different"
"""A directory worker's verdicts on a replica."""
