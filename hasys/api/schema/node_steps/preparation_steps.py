"""The steps that prepare a Standby (:mod:`hasys.features.protect.steps.preparation`).

``name`` is the name of an offer.
"""

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, step
from hasys.model.preparation import Needs, Progress, StandbyPlan


@step("node service offer", timeout=LONGEST_TIMEOUT_SECONDS)
def offer(name: str, needs: Needs, readers: list[str]) -> None:
    """On the source, describe what a group needs, and let these nodes read it."""


@step("node service offer-packages", timeout=LONGEST_TIMEOUT_SECONDS)
def offer_packages(name: str, packages: list[str]) -> str:
    """On the source, add the archives of installed packages to an offer, and return their directory."""


@step("node service offer-image", timeout=LONGEST_TIMEOUT_SECONDS)
def offer_image(name: str, image: str) -> str:
    """On the source, offer the archive of a Docker image in place of the previous one, and return its path."""


@step("node service load-image", timeout=LONGEST_TIMEOUT_SECONDS)
def load_image(name: str, source: str, image: str, offered: str) -> None:
    """Load the offered archive into the node's Docker."""


@step("node service withdraw-offer")
def withdraw(name: str) -> None:
    """On the source, end an offer."""


@step("node service plan-preparation", timeout=LONGEST_TIMEOUT_SECONDS)
def plan(name: str, source: str) -> StandbyPlan:
    """Return what the node lacks, without changing it."""


@step("node service download-packages", timeout=LONGEST_TIMEOUT_SECONDS)
def download(name: str, source: str) -> list[str]:
    """Download the packages that the node lacks, and return those that no repository has delivered."""


@step("node service start-preparation")
def start(name: str, source: str, fingerprint: str, archives: str) -> None:
    """Start to carry out the plan with this fingerprint, in a job. ``archives`` has the offered packages."""


@step("node service watch-preparation", timeout=180)
def watch(name: str, seen: int) -> Progress:
    """Wait a limited time for the end of the job, or for lines after the first ``seen``."""
