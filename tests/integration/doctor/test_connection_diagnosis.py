"""Tests for diagnosing why no server was reached, which distinguishes certificate errors from unreachable servers."""

import datetime
import re
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.api.client import Context, load_context
from hasys.cli.connection_diagnosis import diagnose_unreachable
from hasys.node.certificates import pki
from tests.support import waiting
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message, pattern, starts_with_message
from tests.support.ports import free_port


@pytest.fixture(autouse=True)
def long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the timeout. On a busy machine a handshake can outlast the default, and the server would seem
    unreachable.
    """
    monkeypatch.setattr("hasys.cli.connection_diagnosis._TIMEOUT_SECONDS", waiting.LIMIT_SECONDS)


@contextmanager
def tls_server(directory: Path, *, http2: bool = True) -> Iterator[str]:
    """Run a TLS server with a node's certificate that greets one client, as an HTTP/2 server does.

    Yield its address.
    """
    tls_context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(directory / "ca.crt"))
    tls_context.verify_mode = ssl.CERT_REQUIRED
    tls_context.load_cert_chain(directory / "node.crt", directory / "node.key")
    if http2:
        tls_context.set_alpn_protocols(["h2"])
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            with (
                suppress(OSError),
                listener.accept()[0] as plain,
                tls_context.wrap_socket(plain, server_side=True) as secure,
            ):
                secure.send(b"settings")

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            thread.join()


@pytest.fixture
def foreign_dir(hasys: Run, tmp_path: Path) -> Path:
    out = tmp_path / "foreign"
    assert hasys("init", "--cluster", "other", "--node", "n1=127.0.0.1", "--save-to", out).exit_code == 0
    return out


def _context(directory: Path, target: str) -> Context:
    return replace(load_context(directory / "client"), servers=(target,))


def test_server_of_another_cluster_is_reported(cluster_dir: Path, foreign_dir: Path) -> None:
    with tls_server(foreign_dir / "n1") as target:
        diagnosis = diagnose_unreachable(_context(cluster_dir, target))
    assert starts_with_message(
        diagnosis,
        "cli_connection.server_problem",
        target=target,
        cause=re.compile(pattern("cli_connection.foreign_certificate")),
    )


def test_server_that_rejects_client_certificate_is_reported(cluster_dir: Path, foreign_dir: Path) -> None:
    context = replace(load_context(foreign_dir / "client"), ca=cluster_dir / "client" / "ca.crt")
    with tls_server(cluster_dir / "n1") as target:
        diagnosis = diagnose_unreachable(replace(context, servers=(target,)))
    assert starts_with_message(
        diagnosis,
        "cli_connection.server_problem",
        target=target,
        cause=re.compile(pattern("cli_connection.certificate_rejected")),
    )


def test_non_api_port_is_distinguished_from_rejected_certificate(cluster_dir: Path) -> None:
    """The consensus port uses TLS with the same certificates, and closes the connection of an administrator."""
    with tls_server(cluster_dir / "n1", http2=False) as target:
        diagnosis = diagnose_unreachable(_context(cluster_dir, target))
    assert not has_message(diagnosis, "cli_connection.certificate_rejected")
    assert has_message(diagnosis, "cli_connection.wrong_port", port=target.rpartition(":")[2])


def test_port_without_tls_is_distinguished_from_rejected_certificate(cluster_dir: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def greet() -> None:
            with listener.accept()[0] as plain:
                plain.sendall(b"SSH-2.0-OpenSSH_9.2\r\n")
                plain.recv(4096)

        thread = threading.Thread(target=greet)
        thread.start()
        diagnosis = diagnose_unreachable(_context(cluster_dir, f"127.0.0.1:{listener.getsockname()[1]}"))
        thread.join()
    assert has_message(diagnosis, "cli_connection.wrong_port")


def test_unresponsive_servers_are_probed_concurrently(cluster_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.cli.connection_diagnosis._TIMEOUT_SECONDS", 0.5)
    with ExitStack() as stack:
        unresponsive = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(60)]
        servers = tuple(f"127.0.0.1:{sock.getsockname()[1]}" for sock in unresponsive)
        started = time.monotonic()
        assert diagnose_unreachable(replace(load_context(cluster_dir / "client"), servers=servers)) == ""
    assert time.monotonic() - started < 25, "sequential connections would take 30 seconds"


def test_healthy_server_yields_no_diagnosis(cluster_dir: Path) -> None:
    with tls_server(cluster_dir / "n1") as target:
        assert diagnose_unreachable(_context(cluster_dir, target)) == ""


def test_expired_certificate_is_detected_without_server(
    hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pki, "LEAF_LIFETIME", -datetime.timedelta(hours=1))
    out = tmp_path / "old"
    assert hasys("init", "--cluster", "c", "--node", "n1=127.0.0.1", "--save-to", out).exit_code == 0
    diagnosis = diagnose_unreachable(load_context(out / "client"))
    assert has_message(diagnosis, "cli_connection.certificate_expired")
    assert "hasys cluster cert renew" in diagnosis


def test_key_that_does_not_match_certificate_is_detected(cluster_dir: Path, foreign_dir: Path) -> None:
    mixed = replace(load_context(cluster_dir / "client"), key=foreign_dir / "client" / "client.key")
    assert has_message(diagnose_unreachable(mixed), "cli_connection.certificate_unusable")


def test_closed_port_yields_no_diagnosis(cluster_dir: Path) -> None:
    assert diagnose_unreachable(_context(cluster_dir, f"127.0.0.1:{free_port()}")) == ""


def test_command_error_includes_cause(hasys: Run, cluster_dir: Path, foreign_dir: Path) -> None:
    settings = foreign_dir / "client" / "client.yaml"
    (foreign_dir / "client" / "ca.crt").unlink()
    result = hasys("status", "--context", settings)
    assert result.exit_code == 1
    assert "ca.crt" in result.stderr
    assert result.stderr.count("\n") == 1
