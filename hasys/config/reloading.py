"""Let a running process adopt a changed node.yaml (docs/development/architecture/processes.md).

The request is SIGUSR1, and the answer is a file in the run directory. The sender is
:mod:`hasys.node.settings.activation`.
"""

import json
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import encode_codes
from hasys.model.errors import HasysError
from hasys.util.files import replace_file


def answer_file(run_dir: Path, role: str) -> Path:
    return run_dir / f"{role}.reloaded"


def run_and_answer(run_dir: Path, role: str, adopt: Callable[[], object]) -> None:
    """Call ``adopt``, and tell the sender whether it has raised an error."""
    error = ""
    try:
        adopt()
    except (HasysError, OSError) as e:
        error = str(e)
    with suppress(OSError):  # The sender then times out.
        replace_file(answer_file(run_dir, role), json.dumps([error, encode_codes(error)]).encode(), durable=False)


def listen(config: NodeConfig, role: str, adopt: Callable[[NodeConfig], object]) -> None:
    """Call ``adopt`` at each request. It runs in a thread of its own, because the disk may be slow."""

    def start(*_: object) -> None:
        arguments = (config.run_dir, role, lambda: adopt(load(config.path)))
        with suppress(RuntimeError):  # No thread can be started.
            threading.Thread(target=run_and_answer, args=arguments, daemon=True).start()

    if sys.platform != "win32":
        signal.signal(signal.SIGUSR1, start)
