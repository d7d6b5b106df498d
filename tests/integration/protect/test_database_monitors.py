"""Test that the monitors which ``hasys protect`` creates tell a frozen database from a working one."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.api.schema.manifest import load
from hasys.features.protect.steps.services.service_links import find_engine
from hasys.features.protect.workflow.service_manifest import render_manifest
from hasys.lab import database
from hasys.model.service_protection import Listener, Prerequisites, ServiceProfile, UnitProfile
from hasys.util.waiting import wait_until

PROGRAMS = ("postgres", "redis-server", "memcached", "mongod")
SERVER = """
import socket, sys
server = socket.socket(fileno=int(sys.argv[1]))
while True:
    with server.accept()[0] as connection:
        connection.sendall(b"hello")
"""


def check_command(program: str, endpoint: str, *, is_lone: bool = False) -> list[str]:
    engine, unit = find_engine([program]), "db.service"
    assert engine is not None
    if is_lone:
        listeners = (Listener("tcp", int(endpoint.rpartition(":")[2]), "::"),)
        profile = ServiceProfile(unit, Prerequisites("n1", unit), listeners=listeners, engine=engine.name)
    else:
        parts = (UnitProfile(unit, local_endpoint=endpoint, engine=engine.name),)
        profile = ServiceProfile("web.service", Prerequisites("n1", unit), parts=parts)
    objects = load([("protect", render_manifest(profile, "shop", ["n1"], None))]).objects
    (command,) = (obj.monitor.spec.script.command for obj in objects if obj.HasField("monitor"))
    return list(command)


def passes(command: list[str]) -> bool:
    return not subprocess.run(command, timeout=60, check=False, capture_output=True).returncode


def assert_waits_while_frozen(command: list[str], server: subprocess.Popen[bytes]) -> None:
    """The monitor's timeout would end a check that waits."""
    server.send_signal(signal.SIGSTOP)
    os.waitpid(server.pid, os.WUNTRACED)
    with subprocess.Popen(command) as check:
        try:
            with pytest.raises(subprocess.TimeoutExpired):
                check.wait(0.2)
        finally:
            server.send_signal(signal.SIGCONT)
        assert check.wait(60) == 0


@contextmanager
def running(command: list[str], *descriptors: int) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, pass_fds=descriptors, cwd="/") as server:
        try:
            yield server
        finally:
            server.terminate()


@pytest.mark.parametrize(
    ("program", "place"), [*((program, "port") for program in PROGRAMS), ("mongod", "lone"), ("postgres", "socket")]
)
def test_check_waits_for_the_server_and_fails_without_it(program: str, place: str) -> None:
    if place == "socket" and not shutil.which("perl"):
        pytest.skip("needs Perl")
    with tempfile.TemporaryDirectory() as directory:
        if place == "socket":
            listener = socket.create_server(endpoint := f"{directory}/hasys-test.sock", family=socket.AF_UNIX)
        else:
            listener = socket.create_server(("127.0.0.1", 0))
            endpoint = f"127.0.0.1:{listener.getsockname()[1]}"
        command = check_command(program, endpoint, is_lone=place == "lone")
        with listener, running([sys.executable, "-c", SERVER, str(listener.fileno())], listener.fileno()) as server:
            assert_waits_while_frozen(command, server)
        assert not passes(command)


@pytest.mark.lab
@pytest.mark.skipif(os.geteuid() != 0 or not database.version(), reason="needs root and PostgreSQL: make databases")
def test_postgresql_answers_without_a_log_entry_unless_it_is_frozen() -> None:
    programs = Path(f"/usr/lib/postgresql/{database.version()}/bin")
    as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    with tempfile.TemporaryDirectory() as directory, socket.create_server(("127.0.0.1", 0)) as free:
        shutil.chown(directory, "postgres")
        port, log = free.getsockname()[1], Path(directory, "log")
        free.close()
        subprocess.run([*as_postgres, programs / "initdb", "--no-sync", f"{directory}/data"], check=True, cwd="/")
        server = f"exec {programs}/postgres -D {directory}/data -h 127.0.0.1 -p {port} -k {directory} 2>{log}"
        with running([*as_postgres, "sh", "-c", server]) as postgres:
            assert wait_until(lambda: log.exists() and "ready to accept" in log.read_text(), 60, 0.05)
            before = log.read_text()
            for endpoint in (f"127.0.0.1:{port}", f"{directory}/.s.PGSQL.{port}"):
                assert_waits_while_frozen(check_command("postgres", endpoint), postgres)
            assert log.read_text() == before
