"""Test that the preflight check finds what a Standby lacks to run a group, and reports only certain problems (A30)."""

import re
from pathlib import Path

import pytest

from hasys.api.schema.kinds import Resource
from hasys.resources.preflight import Preflight
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.volume.mounts import MountManager
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, pattern
from tests.support.resources.node_services import FakeNodeServices

pytestmark = [pytest.mark.anyio, proves("A30")]


@pytest.fixture
def anyio_backend() -> str:
    """Use real time, because the checks run threads and subprocesses."""
    return "asyncio"


def named(resource: Resource, name: str, *after: str) -> Resource:
    resource.metadata.name = name
    resource.spec.after.extend(after)
    return resource


def application(*argv: str, directory: str = "/", **env: str) -> pb.Application:
    run = pb.Run(command=argv, working_directory=directory, env=env)
    return pb.Application(spec=pb.ApplicationSpec(run=run))


@pytest.fixture
def preflight(tmp_path: Path) -> Preflight:
    """Return the preflight check of a machine whose systemd reports every unit as loaded and enabled."""
    systemctl = tmp_path / "systemctl"
    systemctl.write_text("#!/bin/sh\necho LoadState=loaded\necho UnitFileState=enabled\n")
    systemctl.chmod(0o755)
    return Preflight("n2", MountManager(), Systemctl(str(systemctl), tmp_path), FakeNodeServices())


async def check_group(preflight: Preflight, *resources: Resource, mount_points: tuple[str, ...] = ()) -> str:
    return await preflight.check_group({resource.metadata.name: resource for resource in resources}, mount_points)


async def test_nothing_is_reported_when_everything_is_present(preflight: Preflight) -> None:
    database = pb.Database(spec=pb.DatabaseSpec(start=["true"], stop=["true"], status=["true"]))
    step = pb.CommandStep(spec=pb.CommandSpec(run=pb.Script(command=["/bin/true"])))
    assert (
        await check_group(preflight, named(application("true"), "app"), named(database, "db"), named(step, "step"))
        == ""
    )


@pytest.mark.parametrize(
    ("resource", "reason"),
    [
        (application("nginxx"), pattern("application.command_not_in_path", name="nginxx")),
        (application("/opt/none/app"), pattern("application.command_missing", name="/opt/none/app")),
        (
            application("true", directory="/opt/none"),
            pattern("application.working_directory_missing", directory="/opt/none"),
        ),
        (
            pb.Database(spec=pb.DatabaseSpec(start=["pg_ctll"])),
            pattern("application.command_not_in_path", name="pg_ctll"),
        ),
        (
            pb.SharedDisk(spec=pb.SharedDiskSpec(device="/dev/none")),
            pattern("shared_disk.not_block_device", device="/dev/none"),
        ),
        (
            pb.VirtualIP(spec=pb.VirtualIPSpec(address="192.0.2.9/24")),
            pattern("virtual_ip.no_interface_for_node", node="n2"),
        ),
        (
            pb.SystemdUnit(spec=pb.SystemdUnitSpec(unit="shop.service")),
            pattern(
                "systemd_unit.enabled_at_boot",
                unit="shop.service",
                advice=english("systemd_unit.advice_disable", command="systemctl disable shop.service"),
            ),
        ),
    ],
    ids=[
        "not in PATH",
        "missing command",
        "missing directory",
        "database command",
        "missing device",
        "no interface",
        "enabled unit",
    ],
)
async def test_missing_requirement_is_reported(preflight: Preflight, resource: Resource, reason: str) -> None:
    assert re.match(f"app: {reason}", await check_group(preflight, named(resource, "app")))


async def test_program_on_disk_of_group_is_not_reported_missing(preflight: Preflight, tmp_path: Path) -> None:
    (tmp_path / "app").symlink_to("/srv/none/app")
    for app in (
        application("/srv/none/bin/app"),
        application("./app", directory="/srv/none"),
        application(str(tmp_path / "app")),
        application("app", PATH=str(tmp_path)),
    ):
        assert await check_group(preflight, named(app, "app"))
        assert await check_group(preflight, named(app, "app"), mount_points=("/srv/none",)) == ""


async def test_requirement_that_earlier_step_may_provide_is_not_reported(preflight: Preflight) -> None:
    first = named(pb.CommandStep(spec=pb.CommandSpec(run=pb.Script(command=["true"]))), "login")
    disk = named(pb.SharedDisk(spec=pb.SharedDiskSpec(device="/dev/none")), "disk", "login")
    app = named(application("/opt/none/app"), "app", "disk")
    assert await check_group(preflight, first, disk, app) == ""


async def test_optional_resource_is_not_reported(preflight: Preflight) -> None:
    app = application("nginxx")
    app.spec.on_start_failure = pb.Continue
    assert await check_group(preflight, named(app, "app")) == ""


async def test_replicated_directory_requires_fuse(preflight: Preflight, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.directories.fuse.mount.DEVICE", "/dev/none")
    directory = named(pb.ReplicatedDirectory(spec=pb.ReplicatedDirectorySpec(path="/srv")), "data")
    assert await check_group(preflight, directory) == (
        "data: " + english("directory_worker.fuse_unavailable", device="/dev/none", output="No such file or directory")
    )
    monkeypatch.setattr("hasys.directories.fuse.mount.DEVICE", "/dev/null")
    assert await check_group(preflight, directory) == ""
