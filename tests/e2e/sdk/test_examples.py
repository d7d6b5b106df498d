"""Run the example programs in each language with the clients from ``make sdk``, on a machine that is not a node.

``HASYS_SDK=DIRECTORY`` uses the packages of an earlier version, to check that programs keep working without a rebuild.
"""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from tests import ROOT
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.instrumented import Cluster

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(900),  # npm installs the compiler.
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]
PACKAGE_DIR = Path(os.environ.get("HASYS_SDK", ROOT / "dist"))
FIRST_VERSION_COMMIT = "9096a1b"
OUTAGE_SECONDS = 8.0
"""Longer than any client waits for a single response."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with lab_or_skip() as lab:
        new_cluster = Cluster(lab)
        new_cluster.start()
        new_cluster.wait_ready()
        new_cluster.apply(group_manifest("web") + address_manifest("10.77.0.100/24"))
        yield new_cluster


def run(*command: str | Path, cwd: Path, **environment: str) -> None:
    subprocess.run(command, cwd=cwd, env={**os.environ, **environment}, check=True)


def program_versions(name: str) -> list[Path]:
    """Return the archived program from an earlier manual (kept/README.md), and the current example if it differs."""
    example, archived = ROOT / "examples" / name, ROOT / "tests/e2e/sdk/kept" / Path(name).name
    return [archived] if example.read_bytes() == archived.read_bytes() else [example, archived]


def python(home: Path, program: Path) -> list[str]:
    """Install only the lightweight client package, and return the command that runs the program."""
    (package,) = PACKAGE_DIR.glob("hasys_client-*.whl")
    run(sys.executable, "-m", "venv", home / "venv", cwd=home)
    run(home / "venv/bin/pip", "install", "-q", "--disable-pip-version-check", package, cwd=home)
    return [str(home / "venv/bin/python"), "-P", str(program)]


def first_python(home: Path, program: Path) -> list[str]:
    """Return a command that runs the program with the first version's client, which every later cluster supports."""
    git = ["git", "-C", str(ROOT), "archive", FIRST_VERSION_COMMIT, "hasys"]
    if (archive := subprocess.run(git, capture_output=True, check=False)).returncode:
        pytest.skip(f"needs the commit {FIRST_VERSION_COMMIT} of this repository: {archive.stderr.decode().strip()}")
    subprocess.run(["tar", "-x", "-C", str(home)], input=archive.stdout, check=True)
    return ["env", f"PYTHONPATH={home}", sys.executable, "-P", str(program)]


def typescript(home: Path, program: Path) -> list[str]:
    """Compile the program against the TypeScript client, and return the command that runs it."""
    (package,) = PACKAGE_DIR.glob("hasys-client-[0-9]*.tgz")
    (home / "package.json").write_text('{"type": "module"}')
    run("npm", "install", "--silent", "--no-audit", "--no-fund", package, "typescript", "@types/node@20", cwd=home)
    (home / "moves.ts").write_bytes(program.read_bytes())
    options = ["--module", "nodenext", "--target", "es2022", "--strict", "--types", "node"]
    run("npx", "tsc", *options, "moves.ts", cwd=home)
    return ["node", str(home / "moves.js")]


def go(home: Path, program: Path) -> list[str]:
    """Build the program against the Go client, and return the command that runs it."""
    (package,) = PACKAGE_DIR.glob("hasys-client-go-*.tar.gz")
    (home / "src/hasys").mkdir(parents=True)
    run("tar", "-xzf", package, cwd=home / "src/hasys")
    settings = {"GO111MODULE": "off", "GOPATH": f"{home}:/usr/share/gocode"}
    run("go", "build", "-o", home / "moves", program, cwd=home, **settings)
    return [str(home / "moves")]


PROGRAMS = [
    *((python, program) for program in program_versions("python/moves.py")),
    (first_python, ROOT / "tests/e2e/sdk/kept/moves.py"),
    *((typescript, program) for program in program_versions("typescript/moves.ts")),
    *((go, program) for program in program_versions("go/moves.go")),
]


@pytest.mark.parametrize(
    ("make", "program"), PROGRAMS, ids=[f"{make.__name__}-{program.parent.name}" for make, program in PROGRAMS]
)
def test_client_program_survives_a_frozen_store_a_lost_node_and_a_total_outage(
    cluster: Cluster, make: Callable[[Path, Path], list[str]], program: Path, tmp_path: Path
) -> None:
    command = make(tmp_path, program)
    active = cluster.wait_redundant("web")
    standby = next(node for node in cluster.nodes if node != active)
    first = cluster.machine(cluster.members[0])
    frozen = first.freeze("store")  # It accepts connections but never responds.
    argv = ["env", f"HASYS_CONTEXT={cluster.client_settings}", *command, "web", standby]
    process = cluster.lab.client.spawn("sh", "-c", 'exec "$@" 2>&1', "sh", *argv, output=subprocess.PIPE)
    assert process.stdout is not None
    try:
        with process.stdout as output:
            wait_for(f"web runs on {standby}", output)
            first.thaw(frozen)
            cluster.wait_settled("web")
            cluster.lab.power_off(standby)
            wait_for(f"web runs on {active}", output)
            cluster.settle("web")

            cluster.lab.client.drop()  # Like a tunnel that drops silently.
            for name in cluster.members:
                cluster.machine(name).kill("store")
            pause(OUTAGE_SECONDS)
            current = cluster.settle("web")
            if current != active:
                wait_for(f"web runs on {current}", output)
            target = next(node for node in cluster.nodes if node != current)
            cluster.hasys("switchover", "web", "--to", target)
            wait_for(f"web runs on {target}", output)
    finally:
        process.kill()
        cluster.settle("web")


def wait_for(line: str, output: Iterator[bytes]) -> None:
    """Read the output until the expected line appears. Earlier lines may still show the group's previous node."""
    skipped = []
    for received in output:
        if received.decode().strip() == line:
            return
        skipped.append(received.decode())
    pytest.fail(f"the program exited without printing {line!r}; its last output was:\n{''.join(skipped)}")
