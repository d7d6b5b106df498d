"""A supervisor of ``tiny_child.py`` processes that the tests run as a separate process.

The only argument is a JSON object with the run directory, the roles and the modes of the children.
"""

import errno
import json
import os
import sys
from pathlib import Path

from hasys.linux import syscalls
from hasys.node.supervision.supervisor import RoleSpec, Supervisor, SupervisorConfig


def _reject_pidfd_open(pid: int) -> int:
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def main() -> int:
    settings = json.loads(sys.argv[1])
    if os.environ.get("HASYS_TEST_NO_PIDFD"):
        syscalls.pidfd_open = _reject_pidfd_open
    run_dir = Path(settings["run_dir"])
    child = [sys.executable, str(Path(__file__).with_name("tiny_child.py")), str(run_dir)]
    roles = [
        RoleSpec(
            name, [*child, name, *settings["modes"].get(name, [])], 0.3, **settings.get("options", {}).get(name, {})
        )
        for name in settings["roles"]
    ]
    hand_over = [*child, "hand-over", *settings["modes"]["hand-over"]] if "hand-over" in settings["modes"] else []
    return Supervisor(SupervisorConfig(roles, run_dir, hand_over)).run()


if __name__ == "__main__":
    sys.exit(main())
