"""Tests for the scripts that read from a service's configuration on which addresses it accepts clients."""

import subprocess
from pathlib import Path

import pytest

from hasys.modules.builtin import LIBRARY_DIR


def addresses(directory: Path, module: str, mode: str, **outputs: str) -> list[str]:
    """Run a module's script with stub programs that print ``outputs``, and return the lines that are not files."""
    for name, output in outputs.items():
        (directory / name).write_text(f"#!/bin/sh\necho '{output}'\n")
        (directory / name).chmod(0o755)
    command = ["dash", str(LIBRARY_DIR / module / "scripts/listen-addresses.sh"), "some.service", mode]
    result = subprocess.run(command, env={"PATH": f"{directory}:/usr/bin:/bin"}, capture_output=True, check=True)
    return [line for line in result.stdout.decode().split() if not line.startswith("/")]


@pytest.mark.parametrize(
    ("unit", "options", "mode", "expected"),
    [
        ("", "--bind-address=127.0.0.1 --port=3306", "bind", ["127.0.0.1"]),
        ("", "--bind-address=127.0.0.1 --bind_address=0.0.0.0,::1", "bind", ["0.0.0.0", "::1"]),
        ("", "--port=3306", "bind", []),
        ("Environment=MYSQLD_OPTS=--bind-address=0.0.0.0", "--bind-address=127.0.0.1", "bind", []),
        ("", "--skip_networking", "networking", ["localhost"]),
        ("", "--skip-networking --skip-networking=0", "networking", []),
        ("", "--port=3306", "networking", []),
    ],
)
def test_mariadb_options(tmp_path: Path, unit: str, options: str, mode: str, expected: list[str]) -> None:
    assert addresses(tmp_path, "mariadb", mode, systemctl=unit, mariadbd=options) == expected


@pytest.mark.parametrize(
    ("included", "mode", "expected"),
    [
        ("", "bind", ["127.0.0.1", "::1"]),
        ("bind * -::*", "bind", ["*", "::"]),
        ("bind 0.0.0.0", "protected-mode", ["localhost"]),
        ('requirepass ""', "protected-mode", ["localhost"]),
        ("requirepass secret", "protected-mode", []),
        ("protected-mode no", "protected-mode", []),
    ],
)
def test_redis_directives(tmp_path: Path, included: str, mode: str, expected: list[str]) -> None:
    (tmp_path / "own.conf").write_text(f"{included}\n")
    main = tmp_path / "redis.conf"
    main.write_text(f"# bind 0.0.0.0\nbind 127.0.0.1 -::1\nprotected-mode yes\ninclude {tmp_path}/own.conf\n")
    programs = {"systemctl": f"ExecStart=/usr/bin/redis-server {main} --daemonize no", "redis-server": "Redis v=7.0.15"}
    assert addresses(tmp_path, "redis", mode, **programs) == expected
