"""The requests that ``hasys protect`` sends to the nodes for a libvirt guest, and their replies."""

from dataclasses import dataclass, field

from hasys.model.service_protection import Findings

MODULE = "kvm"
AGENT_UNIT = "qemu-guest-agent"
"""The service in a guest that answers the check of its proof."""


@dataclass(frozen=True, slots=True)
class GuestNeeds:
    """What a node must have to run a guest."""

    name: str
    uuid: str
    virtualization: str
    """The ``type`` of the definition: ``kvm``, or ``qemu`` for emulation."""
    emulator: str
    architecture: str
    cpu: str
    """The element ``cpu``, or "" if the guest takes the processor of its host."""
    memory_bytes: int
    folder: str
    disk_bytes: int
    """The space that the guest's files take today."""
    bridges: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    firmware: tuple[str, ...] = ()
    """The files that packages provide."""
    secrets: tuple[str, ...] = ()
    filters: tuple[str, ...] = ()
    has_tpm: bool = False
    uses_huge_pages: bool = False
    highest_cpu: int = 0
    """The highest number of a host processor to which the guest is pinned."""


@dataclass(frozen=True, slots=True)
class HostReport:
    """What a node offers to a guest."""

    findings: Findings = field(default_factory=Findings)
    machine_types: tuple[str, ...] = ()
    cpu: str = ""
    """An element ``cpu`` with the model and the features that guests can use."""
    supports_cpu: bool = True


@dataclass(frozen=True, slots=True)
class Edit:
    """The replacement of one element of a guest's definition."""

    path: str
    before: str
    after: str


@dataclass(frozen=True, slots=True)
class FileMove:
    """A file that goes into the guest's directory."""

    source: str
    target: str
    is_copy: bool
    """Whether the original stays. The guest only reads such a file, and others may use it too."""


@dataclass(frozen=True, slots=True)
class GuestMove:
    """The changes that give a guest a directory of its own.

    They are stored with the unfinished command in order to undo them, so the field names must not change.
    """

    name: str
    source: str
    """The node that has the guest."""
    folder: str
    tpm_directory: str
    files: tuple[FileMove, ...]
    edits: tuple[Edit, ...]
