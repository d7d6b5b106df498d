"""A guest step (tests/e2e/vm/steps.py) that copies one chunk onto a volume: ``short_copy finish | die COMMAND...``.

COMMAND is that of the node step ``stage_part``. With ``die``, the process is killed before it has recorded the chunk.
"""

import os
import signal
from collections.abc import Callable
from unittest.mock import patch

from hasys.node.volumes import tree_copy
from tests.e2e.vm.steps import run_step

CHUNK_BYTES = 1 << 20


def step(ending: str, *command: str) -> None:
    """Run the step. tests/e2e/vm/steps.py calls this function by name."""
    run = tree_copy.TreeCopy.run

    def pause() -> bool:
        if ending == "die":
            os.kill(os.getpid(), signal.SIGKILL)
        return True

    def run_briefly(copy: tree_copy.TreeCopy, _: Callable[[], bool]) -> bool:
        return run(copy, pause)

    with patch.object(tree_copy.TreeCopy, "run", run_briefly), patch.object(tree_copy, "CHUNK_BYTES", CHUNK_BYTES):
        assert run_step(list(command)) == 0
