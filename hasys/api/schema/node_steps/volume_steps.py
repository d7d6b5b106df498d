"""The steps of ``hasys data volume``. A parameter called ``text`` is the plan of the volume as JSON."""

from typing import TypedDict

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, step
from hasys.api.schema.node_steps.formats import json_member


class ExistingVolume(TypedDict, total=False):
    plan: str
    """Present if hasys has created the volume on this node."""


class _Disk(TypedDict, total=False):
    disk: str
    size: int


class _Networks(TypedDict, total=False):
    unrouted: list[str]
    """The node's addresses, with prefix lengths, on interfaces without a default route. Absent before hasys 0.7."""


class HostFacts(ExistingVolume, _Disk, _Networks):
    """A node's DRBD version, and the minors and ports that are in use."""

    host: str
    drbd: int
    minors: list[int]
    ports: list[int]


class PeerState(TypedDict):
    name: str
    state: str
    role: str
    disk: str
    behind: int
    left: int | None


class VolumeState(TypedDict, total=False):
    """A volume as DRBD sees it on one node, with amounts in KiB. It has either ``down`` or the other members."""

    down: str
    role: str
    disk: str
    size: int
    peers: list[PeerState]
    waits_for_hold: bool
    """Whether DRBD has the settings of :mod:`hasys.model.drbd_fencing`. Absent if that is unknown."""
    fencing_settings: list[str]
    """Those settings for this device and this version of DRBD, if it lacks them."""


class CopyProgress(TypedDict):
    """The state of a copy onto a volume, in bytes. ``resumed`` is the amount that was there before this part."""

    is_unused: bool
    is_complete: bool
    resumed: int
    done: int
    total: int


class BackupProgress(TypedDict):
    done: int
    size: int
    image: str
    """Empty until the backup is complete."""


class Growth(TypedDict):
    before: int
    after: int


@step("node volume check")
def check(name: str, disk: str, size: int, fs: str) -> HostFacts:
    """Check that the node can hold a replica. Nothing is changed, except that the DRBD kernel module is loaded."""


@step("node volume make", timeout=LONGEST_TIMEOUT_SECONDS)
def make(text: str, node: str) -> None:
    """Provision the node's replica."""


@step("node volume first", timeout=LONGEST_TIMEOUT_SECONDS)
def first(text: str) -> None:
    """Make the node's replica the authoritative one and create the file system."""


@step("node volume used", reply=json_member("bytes"), timeout=LONGEST_TIMEOUT_SECONDS)
def used(folder: str) -> int:
    """Return the disk usage of a directory."""


@step("node volume stage_part", timeout=LONGEST_TIMEOUT_SECONDS)
def stage_part(text: str, folder: str) -> CopyProgress:
    """Continue the copy of a directory onto the new volume. It stays provisional until :func:`commit`."""


@step("node volume commit", timeout=LONGEST_TIMEOUT_SECONDS)
def commit(text: str) -> None:
    """Make the staged copy the content of the volume."""


@step("node volume state", timeout=30)
def state(resource: str, device: str) -> VolumeState:
    """Return the state of the volume."""


@step("node volume connect", reply=json_member("why"))
def connect(resource: str, device: str, tries: int, every: float) -> str:
    """Reconnect to the peer, and return the reason if DRBD gives up again."""


@step("node volume let_go")
def let_go(resource: str, device: str) -> None:
    """Disconnect and demote the victim of a split brain."""


@step("node volume set_aside", timeout=LONGEST_TIMEOUT_SECONDS)
def set_aside(resource: str, device: str, folder: str, offset: int) -> BackupProgress:
    """Copy the next part of the victim's data to a backup image."""


@step("node volume quarantine", reply=json_member("id"))
def quarantine(group: str, name: str, device: str, image: str) -> str:
    """List the image of a split-brain victim in the node's quarantine, and return the ID of the entry."""


@step("node volume resolve_revert")
def resolve_revert(resource: str, is_victim: bool) -> None:
    """End a revert to a snapshot. The victim needs every block again, because DRBD does not know which differ."""


@step("node volume accept_revert")
def accept_revert(resource: str) -> None:
    """Let a replica serve although it was reverted to a snapshot. It stays disconnected."""


@step("node volume discard")
def discard(resource: str) -> None:
    """Reconnect and overwrite the replica with the peer's data."""


@step("node volume verify", timeout=LONGEST_TIMEOUT_SECONDS)
def verify(resource: str, device: str) -> VolumeState:
    """Start or follow an online comparison of both replicas."""


@step("node volume renew", timeout=LONGEST_TIMEOUT_SECONDS)
def renew(resource: str, device: str) -> VolumeState:
    """Resync the blocks that the comparison found to differ."""


@step("node volume known")
def known(name: str) -> ExistingVolume:
    """Look up a volume that hasys has created."""


@step("node volume reservation", reply=json_member("risk"))
def reservation(device: str, group: str, devices: list[str]) -> str:
    """Return what is not covered if a new group with these shared disks cannot reserve one of them, or ""."""


@step("node volume unreserve")
def unreserve(device: str, group: str) -> bool:
    """Remove the reservation of a deleted shared disk. Return whether the node has the device."""


@step("node volume may_extend")
def may_extend(name: str, node: str, size: int) -> None:
    """Check that the backing storage can grow to ``size`` bytes."""


@step("node volume extend", timeout=LONGEST_TIMEOUT_SECONDS)
def extend(name: str, node: str, size: int) -> None:
    """Grow the backing storage to ``size`` bytes."""


@step("node volume grow", timeout=LONGEST_TIMEOUT_SECONDS)
def grow(resource: str, device: str) -> Growth:
    """Grow the DRBD device and its file system."""


@step("node volume unmake", reply=json_member("left"), timeout=LONGEST_TIMEOUT_SECONDS)
def unmake(name: str, node: str, erase: bool) -> str:
    """Remove the node's replica from DRBD, and return where its data remains."""
