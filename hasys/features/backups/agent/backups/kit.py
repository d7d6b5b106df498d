"""Have a process of its own update the recovery kit of a group (:mod:`hasys.features.backups.steps.kit`)."""

import sys
from collections.abc import Sequence
from pathlib import Path

from hasys.model.errors import Refused
from hasys.model.recovery_kit import KIT_NAME, CaptureResult
from hasys.reconciler.components import Components
from hasys.util import async_commands, dataclass_json
from hasys.util.commands import NO_TIMEOUT

_MODULE = "hasys.features.backups.steps.kit.capture"


async def update_kit(agent: Components, group: str, metadata: Path) -> Sequence[str]:
    """Return what the kit lacks. Raises ``HasysError`` and ``OSError``. The caller limits the time."""
    argv = (sys.executable, "-P", "-m", _MODULE, agent.config.path.absolute(), group, metadata / KIT_NAME)
    process = await async_commands.run(argv, timeout=NO_TIMEOUT, cwd="/", new_session=True, wait_after_kill=False)
    result: CaptureResult = dataclass_json.decode(CaptureResult, process.stdout_bytes)
    if result.error:
        raise Refused(result.error)
    return result.omissions
