"""Run a web manager for a lab cluster, as ``hasys demo --manager`` does."""

import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from ssl import _create_unverified_context
from urllib.request import urlopen

from hasys.lab.playground import Playground
from tests.support.lab.instrumented import Cluster


@contextmanager
def run_manager(cluster: Cluster, address: str, port: int) -> Iterator[str]:
    """Start the manager and yield its login link. The demo's client polls the service at ``address`` and ``port``."""
    service = cluster.lab.http_probe(address, port)
    service.wait_answer(10)
    playground = Playground(cluster.lab, cluster, service, f"http://{address}:{port}")
    stop = threading.Event()
    thread = threading.Thread(target=playground.play, args=(stop.is_set,))
    thread.start()
    try:
        link = re.sub(r"//[^:]+:", "//127.0.0.1:", playground.url)
        # Wait for the manager to start.
        urlopen(link.partition("/enter")[0], timeout=120, context=_create_unverified_context()).close()
        yield link
    finally:
        stop.set()
        thread.join()
        playground.close()
