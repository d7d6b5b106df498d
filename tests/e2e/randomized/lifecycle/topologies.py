"""The arrangements of members on which the life-cycle test runs."""

from dataclasses import dataclass

DR_NODE, DR_SITE = "dr1", "busan"
ROUTER, ARBITER = "router", "arbiter"


@dataclass(frozen=True, slots=True)
class Topology:
    """The members of a cluster, and the options with which ``hasys init`` creates it."""

    name: str
    witness: str | None = "w"
    observers: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    profile: str = "default"
    device: str = ""
    """The tiebreaker of a pair: :data:`ROUTER`, :data:`ARBITER`, or none."""

    @property
    def tiebreaker(self) -> str:
        return self.witness or self.device

    @property
    def has_dr_site(self) -> bool:
        return DR_NODE in self.observers

    @property
    def initial_voters(self) -> tuple[str, ...]:
        """The members that vote at the start."""
        return ("n1", "n2", self.witness) if self.witness else ("n1", "n2")


TOPOLOGIES = {
    topology.name: topology
    for topology in (
        Topology("witness"),
        Topology("two-nodes", witness=None, options=("--policy", "safe")),
        Topology("alone-allowed", witness=None, options=("--policy", "alone-allowed")),
        Topology("dr-site", observers=(DR_NODE,), options=("--site", f"{DR_NODE}={DR_SITE}")),
        Topology("three-sites", options=("--site", f"n2={DR_SITE}", "--site", "w=daejeon")),
        Topology("gateway", witness=None, device=ROUTER),
        Topology("arbiter", witness=None, device=ARBITER),
    )
}
STEP_TOPOLOGIES = ("witness", "two-nodes", "dr-site", "three-sites")
EPISODE_TOPOLOGIES = ("witness", "gateway", "arbiter", "dr-site")
ADMINISTRATOR_TOPOLOGIES = ("gateway", "witness")
