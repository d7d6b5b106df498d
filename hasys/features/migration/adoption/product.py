"""The interface to a cluster manager from which hasys can take over a running service."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hasys.api.schema.adoption_records import Step

if TYPE_CHECKING:
    from hasys.features.migration.importing.result import ImportResult


@dataclass(frozen=True, slots=True)
class Inspection:
    """What ``hasys protect --from`` knows before it reads the live setup. The command runs as root on ``node``."""

    node: str
    members: Mapping[str, tuple[str, ...]]
    """The addresses of each member that can run groups, including ``node``."""
    witnesses: Mapping[str, tuple[str, ...]]
    """The addresses of each member that has no agent, and therefore cannot take part."""
    run_on: Callable[[str, Sequence[str]], tuple[int, str]]
    """Run a command as root on one of ``members``, and return its exit status and its output."""
    config: str = ""
    """The path of the product's configuration, if the user gave one."""
    unit: str = ""
    """The product's systemd unit, if the user gave one."""
    describe: Callable[[str], str] = lambda member: ""
    """Return the result of :meth:`Product.describe_node` on one of ``members``."""


@dataclass
class AdoptionPlan:
    """What an adoption would do. It is shown to the user, and refused if it has an obstacle."""

    result: ImportResult
    """The objects to create, with the settings that are not translated or that behave differently."""
    holders: dict[str, str] = field(default_factory=dict)
    """The node that runs each group now. A group without an entry is an error."""
    nodes: list[str] = field(default_factory=list)
    """The members on which the product runs."""
    settings: dict[str, str] = field(default_factory=dict)
    """What the steps need to know later. Every user who may read the groups can read it, so it has no secrets."""
    changes: list[str] = field(default_factory=list)
    """One sentence for each change that the adoption makes to the product or to the service."""
    obstacles: list[str] = field(default_factory=list)
    """One sentence for each reason why the service cannot be taken over in place, with the remedy."""


class Product(ABC):
    """A cluster manager from which hasys can take over.

    Every method blocks, limits its own duration, and raises ``HasysError`` with a message for the user. The four steps
    run in a thread of the agent on each node of the product. A step never interrupts the service. It may be killed at
    any point and is then repeated, and a node that was down runs the steps that it has missed, in order.
    """

    title: str
    """The name of the product as its authors write it."""

    @abstractmethod
    def inspect(self, inspection: Inspection) -> AdoptionPlan:
        """Read the live setup without changing anything."""

    def describe_node(self, config: str, unit: str) -> str:
        """Return what :meth:`inspect` needs to know about this node, as one line of JSON without secrets."""
        return ""

    @abstractmethod
    def pause(self, step: Step) -> None:
        """Make the product leave the service alone, and check that ``step.holders`` is still true.

        An error rolls the adoption back, which calls :meth:`resume` on every node.
        """

    @abstractmethod
    def stop(self, step: Step) -> None:
        """Stop the product on this node so that it stays off after a reboot. An error is reported and retried.

        This also undoes a :meth:`start` that failed on any node.
        """

    @abstractmethod
    def start(self, step: Step) -> None:
        """Start the product on this node, paused, and return once it has seen the service where it runs.

        An error cancels the reversal, and hasys remains the manager.
        """

    @abstractmethod
    def resume(self, step: Step) -> None:
        """Let the product manage the service again. An error is reported and retried.

        After a rollback, the product may not have been paused or stopped on this node.
        """
