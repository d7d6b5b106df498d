"""Real servers for repositories, on the loopback address. Each yields a location and the files of its secret set."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.support.backups.repositories import create_repository
from tests.support.ports import free_port

PASSWORD = "p@ss/w:rd-of-the-server"
MINIO = shutil.which("minio") or "/opt/hasys-tests/minio/bin/minio"
"""tools/minio.sh installs it."""
Access = tuple[str, dict[str, str]]


@contextmanager
def sftp_server(root: Path, address: str = "127.0.0.1") -> Iterator[Access]:
    """In the network namespace of a lab machine, ``address`` can be that machine's."""
    port = free_port()
    for name in ("host", "client"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", root / name], check=True)
    (root / "sshd_config").write_text(
        f"ListenAddress {address}:{port}\nHostKey {root}/host\nAuthorizedKeysFile {root}/client.pub\nStrictModes no\n"
        "PidFile none\nAuthenticationMethods publickey\nSubsystem sftp internal-sftp\nForceCommand internal-sftp\n"
    )
    os.makedirs("/run/sshd", 0o755, exist_ok=True)
    files = {
        "ssh-key": (root / "client").read_text(),
        "known-hosts": f"[{address}]:{port} {(root / 'host.pub').read_text()}",
    }
    with _serve(root, port, "/usr/sbin/sshd", "-De", "-f", f"{root}/sshd_config", address=address):
        yield f"sftp://root@{address}:{port}/{create_repository(root / 'served')}", files


@contextmanager
def append_only_server(root: Path) -> Iterator[Access]:
    port = free_port()
    options = "--append-only", f"--addr=127.0.0.1:{port}", "--user=hasys", f"--pass={PASSWORD}"
    with _serve(root, port, "rclone", "serve", "restic", *options, str(create_repository(root / "served"))):
        yield (
            f"rest:http://127.0.0.1:{port}/",
            {"environment": f"RESTIC_REST_USERNAME=hasys\nRESTIC_REST_PASSWORD={PASSWORD}"},
        )


@contextmanager
def s3_server(root: Path) -> Iterator[Access]:
    """Run MinIO, without a bucket."""
    port = free_port()
    settings = {
        "MINIO_ROOT_USER": "hasys",
        "MINIO_ROOT_PASSWORD": PASSWORD,
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
    }
    with _serve(root, port, MINIO, "server", "--quiet", f"--address=127.0.0.1:{port}", f"{root}/served", **settings):
        yield (
            f"s3:http://127.0.0.1:{port}/backups",
            {"environment": f"AWS_ACCESS_KEY_ID=hasys\nAWS_SECRET_ACCESS_KEY={PASSWORD}"},
        )


@contextmanager
def _serve(
    home: Path, port: int, program: str, *arguments: str, address: str = "127.0.0.1", **environment: str
) -> Iterator[None]:
    if (path := shutil.which(program)) is None:
        pytest.skip(f"needs {program}")

    def is_listening() -> bool:
        with socket.socket() as probe:
            return not probe.connect_ex((address, port))

    with subprocess.Popen([path, *arguments], env={"HOME": str(home), **environment}) as server:
        try:
            until(is_listening, 30, f"{program} to listen")
            yield
        finally:
            server.kill()
