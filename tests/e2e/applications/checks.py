"""Observe an application through its client and the log of its scheduled job."""

import json

from hasys.lab.shell import LabError, until
from tests.e2e.applications.catalog.base import JOB_TAG, Application
from tests.e2e.applications.office import Office

WAIT_SECONDS = 180


def wait_for(action, what):
    """Repeat a client's action while the application starts."""
    errors = []

    def attempt():
        try:
            action()
        except (LabError, AssertionError, ValueError, KeyError) as error:
            errors.append(error)
            return False
        return True

    try:
        until(attempt, WAIT_SECONDS, what, every=2)
    except TimeoutError as timeout:
        raise timeout from errors[-1]


def wait_for_data(application: Application, *keys: str) -> None:
    wait_for(lambda: [application.verify(key) for key in keys], f"the client to find {keys}")


def job_times(office: Office, node: str, event: str, since: float) -> list[float]:
    lines = office[node].run(f"journalctl -q -t {JOB_TAG} --since @{since:.0f} -o json").output.splitlines()
    entries = [json.loads(line) for line in lines if line.startswith("{")]
    return [int(entry["__REALTIME_TIMESTAMP"]) / 1e6 for entry in entries if entry["MESSAGE"] == event]
