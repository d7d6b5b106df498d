"""The check of ``hasys doctor`` that no change of the two-node policy is waiting to complete."""

from collections.abc import Iterator
from dataclasses import replace

from hasys.api.client import Client, from_node_config
from hasys.api.schema.prose_fields import get_prose
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.node.doctor.host_checks import WARN, Finding
from hasys.util import grpc_event_loop
from hasys.util.role_lock import RoleLock

_CHECK = "policy change"
_TIMEOUT_SECONDS = 2.0


def check_policy_change(config: NodeConfig) -> Iterator[Finding]:
    """Yield a warning if the running member reports a change in progress."""
    if RoleLock(config.run_dir, "store").is_held() and (change := grpc_event_loop.run(_fetch_change(config))):
        advice = msg(
            "doctor.policy_change",
            "the change completes by itself when all members run; to cancel it, run 'hasys cluster policy undo'",
        )
        yield Finding(WARN, _CHECK, change, advice)


async def _fetch_change(config: NodeConfig) -> str:
    try:
        async with Client(replace(from_node_config(config), patience=_TIMEOUT_SECONDS)) as client:
            change: str = get_prose((await client.status()).cluster, "policy_change")
    except HasysError:
        return ""
    return change
