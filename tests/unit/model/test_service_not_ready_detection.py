"""Tests for distinguishing a service that is not ready yet from one that has failed."""

import pytest

from hasys.model.service_not_ready_detection import is_temporarily_not_ready

PG_ISREADY = "/usr/lib/postgresql/15/bin/pg_isready"


@pytest.mark.parametrize(
    ("command", "code", "output"),
    [
        (["/opt/ask"], 75, ""),
        ([PG_ISREADY, "-q"], 1, ""),
        (["runuser", "-u", "postgres", "--", "pg_isready", "-h", "/run/pg"], 1, ""),
        (["sh", "-c", f"cd /tmp && {PG_ISREADY} -q >/dev/null 2>&1"], 1, ""),
        (["/opt/ask"], 3, "/tmp:5432 - rejecting connections\n"),
        (["psql", "-c", "select 1"], 2, "psql: error: FATAL:  the database system is starting up\n"),
        (["psql", "-c", "select 1"], 2, "FATAL:  the database system is not yet accepting connections\nDETAIL:  x"),
        (["psql", "-c", "select 1"], 2, "psql: error: FATAL:  sorry, too many clients already\n"),
        (["mariadb", "-e", "select 1"], 1, "ERROR 1040 (08004): Too many connections\n"),
        (["systemctl", "is-active", "web"], 3, "activating\n"),
        (["supervisorctl", "status", "web"], 3, "web      STARTING\n"),
        (["virsh", "domstate", "shop"], 1, "error: failed to connect to the hypervisor\nerror: ..."),
        (["docker", "inspect", "shop"], 1, "Cannot connect to the Docker daemon at unix:///x. ...\n"),
        (["docker", "inspect", "shop"], 1, "failed to connect to the docker API at unix:///x; check if ...\n"),
        (["/opt/ask"], 1, "Failed to connect to bus: No such file or directory\n"),
        (["/opt/ask"], 1, "starting\n"),
        (["/opt/ask"], 1, "shop: recovering ...\n"),
    ],
)
def test_starting_or_recovering_service_is_classified_as_not_ready(command: list[str], code: int, output: str) -> None:
    assert is_temporarily_not_ready(command, code, output)


@pytest.mark.parametrize(
    ("command", "code", "output"),
    [
        (["/opt/ask"], 0, "rejecting connections"),
        (["/opt/ask"], 1, "no connection"),
        (["/opt/ask"], None, "rejecting connections"),
        (["/opt/ask"], -9, ""),
        ([PG_ISREADY, "-q"], 2, ""),
        (["sh", "-c", f"{PG_ISREADY} -q || exit 1"], 1, ""),  # A missing server also exits with 1 here.
        (["systemctl", "is-active", "web"], 3, "inactive\n"),
        (["docker", "start", "web"], 1, "Error response from daemon: error while starting container process"),
    ],
)
def test_other_results_are_not_classified_as_not_ready(command: list[str], code: int | None, output: str) -> None:
    assert not is_temporarily_not_ready(command, code, output)
