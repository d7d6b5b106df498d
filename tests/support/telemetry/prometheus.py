"""A real Prometheus on the loopback interface, with the example alert rules."""

import json
import subprocess
import threading
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import yaml

from tests.support.ports import free_port
from tests.support.telemetry.dashboards import ALERTS

Page = Callable[[], bytes]
"""Returns the page of one exporter, or raises ``OSError``."""


@contextmanager
def _serve(page: Page) -> Iterator[str]:
    class MetricsHandler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            try:
                body = page()
            except OSError:
                self.send_error(502)
                return
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None: ...

    with ThreadingHTTPServer(("127.0.0.1", 0), MetricsHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@contextmanager
def running_prometheus(home: Path, jobs: Mapping[str, Sequence[Page]], interval: str) -> Iterator[str]:
    """Yield the address of a Prometheus that scrapes the pages of each job."""
    with ExitStack() as stack:
        scrapes = [
            {"job_name": job, "static_configs": [{"targets": [stack.enter_context(_serve(page)) for page in pages]}]}
            for job, pages in jobs.items()
        ]
        intervals = {"scrape_interval": interval, "evaluation_interval": interval}
        config = {"scrape_configs": scrapes, "global": intervals, "rule_files": [str(ALERTS)]}
        (home / "prometheus.yml").write_text(yaml.safe_dump(config))
        address = f"127.0.0.1:{free_port()}"
        args = [f"--config.file={home}/prometheus.yml", f"--storage.tsdb.path={home}/data"]
        with open(home / "log", "wb") as log:
            process = subprocess.Popen(["prometheus", *args, f"--web.listen-address={address}"], stdout=log, stderr=log)
        try:
            yield address
        finally:
            process.terminate()
            process.wait(30)


def run_query(address: str, query: str) -> list[Any]:
    """Return the rows of an instant query, or none while Prometheus starts."""
    try:
        with urllib.request.urlopen(f"http://{address}/api/v1/query?query={urllib.parse.quote(query)}") as response:
            result: list[Any] = json.load(response)["data"]["result"]
            return result
    except urllib.error.HTTPError as e:
        with e:
            if e.code == 503:
                return []
            raise AssertionError(f"{query}: {json.load(e)['error']}") from None
    except OSError:
        return []
