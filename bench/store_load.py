"""Measure whether a group keeps running while 100,000 objects in the store change continually.

    python -m bench.store_load [--minutes 10]

Requires root. The three stores share this host, and need a core each besides that of the writer.
"""

import sys

from bench.failover import describe_host
from tests.e2e.randomized.endurance.__main__ import main

if __name__ == "__main__":
    print(describe_host(), flush=True)
    sys.exit(main(["store"]))
