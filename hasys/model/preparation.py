"""The requests and replies with which a Standby is prepared. They enter the history, so they have only names."""

from dataclasses import dataclass, field

from hasys.model.service_protection import Findings

CRON_PLACEHOLDER = "# hasys has installed this package on a Standby, where its scheduled jobs must not run.\n"
"""The content of a new package's cron files, until the group's jobs replace them."""


@dataclass(frozen=True, slots=True)
class Needs:
    """The starting points of what a group needs. The resources of an existing group are added to them."""

    group: str
    source: str
    """The node that has everything."""
    units: tuple[str, ...] = ()
    databases: tuple[str, ...] = ()
    """The ``cluster`` of each PostgreSQL resource."""
    replicated: tuple[str, ...] = ()
    """The directories and files that hasys replicates, and that are therefore not copied."""
    paths: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    packages: tuple[str, ...] = ()
    jobs: tuple[str, ...] = ()
    """The names of the scheduled jobs."""
    skipped: tuple[str, ...] = ()
    """The paths that stay as they are."""
    differences: tuple[str, ...] = ()
    """The keys of the comparison with a breaking difference."""
    notable: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    """The keys whose difference is intended."""
    images: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class StandbyPlan:
    """What the preparation would do to one node."""

    node: str
    steps: tuple[str, ...] = ()
    findings: Findings = field(default_factory=Findings)
    has_work: bool = False
    """False if the steps only announce what the group's creation will do."""
    fingerprint: str = ""
    """Identifies the things on the node that would be replaced, upgraded or renumbered."""
    images: tuple[str, ...] = ()
    """The Docker images that the node lacks."""


@dataclass(frozen=True, slots=True)
class Progress:
    """The state of a preparation."""

    lines: tuple[str, ...] = ()
    error: str = ""
    is_finished: bool = False
