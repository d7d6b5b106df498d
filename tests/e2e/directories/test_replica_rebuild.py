"""Test ``hasys data rebuild`` on a replicated directory, with a program that writes to it continuously."""

import json
import os
from collections.abc import Iterator

import pytest

from hasys.lab.shell import LabError, until
from tests.support.lab.replicated_directory import PATH, DirectoryWorkload, directory_workload

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def env() -> Iterator[DirectoryWorkload]:
    with directory_workload() as environment:
        yield environment


def standby_of(env: DirectoryWorkload, active: str) -> str:
    return next(name for name in env.cluster.nodes if name != active)


def test_silently_damaged_file_is_replaced_and_quarantined(env: DirectoryWorkload) -> None:
    active = env.wait_in_sync()
    standby = standby_of(env, active)
    env.machine(active).run("sh", "-c", f"echo intact >{PATH}/invoice && sync {PATH}/invoice")
    damaged = env.replica_path(standby) / "invoice"
    status = damaged.stat()
    damaged.write_text("rotten\n")
    os.utime(damaged, ns=(status.st_atime_ns, status.st_mtime_ns))

    with pytest.raises(LabError, match="is the primary"):
        env.cluster.hasys("data", "rebuild", "shop", active, "--yes")
    env.cluster.hasys("data", "rebuild", "shop", standby, "--yes", timeout=90)

    assert damaged.read_text() == "intact\n"
    assert [file.read_text() for file in env.replica_path(standby).glob(".hasys/kept-*/invoice")] == ["rotten\n"]
    assert env.wait_in_sync() == active
    until(lambda: not env.missing(standby), 10, "the rebuilt replica to have every acknowledged write")


@pytest.mark.deep
def test_replica_without_metadata_is_broken_until_it_is_rebuilt(env: DirectoryWorkload) -> None:
    active = env.wait_in_sync()
    standby = standby_of(env, active)
    env.cluster.lab.power_off(standby)
    (env.replica_path(standby) / ".hasys" / "notes").unlink()
    (env.replica_path(standby) / "stray").write_text("only here")
    env.cluster.restore()
    advice = f"hasys data rebuild shop {standby}"
    until(lambda: advice in json.dumps(env.cluster.status()), 40, "the status to name the command")

    env.cluster.hasys("data", "rebuild", "shop", standby, "--yes", timeout=90)

    assert [file.read_text() for file in env.replica_path(standby).glob(".hasys/kept-*/stray")] == ["only here"]
    env.wait_in_sync()
    env.cluster.hasys("switchover", "shop", timeout=60)
    assert not env.missing(standby)
