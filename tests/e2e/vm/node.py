"""Run ``hasys node run`` in a guest: ``python -m tests.e2e.vm.node CONFIG PADDING [patient]``.

The processes of the node are forked from one that has already imported hasys, because the import takes half a minute of
CPU time without KVM. ``PADDING`` reserves space for their command lines.
"""

import os
import sys

from tests.e2e.vm.patient import extend_timeouts
from tests.support import fork_server

if __name__ == "__main__":
    fork_server.preload()
    if "patient" in sys.argv:
        extend_timeouts()
    os.chdir("/")
    fork_server.boot(["node", "run", "--config", sys.argv[1]])
