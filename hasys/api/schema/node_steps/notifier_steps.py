"""The steps of ``hasys manager alerts``, which sets up a fallback notifier on a node."""

from hasys.api.schema.node_steps.base import step
from hasys.model.backup_setup import Envelope

TOKEN_ENTRY = "token"  # noqa: S105
"""The name of the notifier's token in the envelope. The other entries are the files of its client settings."""
SETTINGS_ENTRY = "settings"
"""The name of a serialized ``NotifierSettings``, in hexadecimal, in the reply of :func:`export`."""


@step("node service notifier-prepare")
def prepare(url: str) -> str:
    """Check that the node can run a notifier for the manager at ``url``, and return the key for one envelope."""


@step("node service notifier-install", timeout=300)
def install(envelope: Envelope) -> None:
    """Set up the notifier in place of an earlier one, and start it."""


@step("node service notifier-test", timeout=600)
def send_tests() -> None:
    """Send a test message to every contact."""


@step("node service notifier-export")
def export(key: str) -> str:
    """Return the notifier's contacts and rules, sealed for the public ``key``, or "" if the node has no notifier."""


@step("node service notifier-remove")
def remove() -> None:
    """Stop the notifier, and delete its unit and its data."""
