"""The systemd units that run a group in standalone mode."""

import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest

from hasys.api.schema.kinds import RESOURCES
from hasys.node.standalone import units
from hasys.resources.scheduled_jobs.templates import gate_program
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

RUN = {"run": {"command": ["app"]}}
NEEDS_HASYS = {"dns_name", "netbios_name", "load_balancer"}


def render(**resources: tuple[str, dict[str, Any]]) -> units.UnitSet:
    objects = [
        pb.Object(**{kind: {"metadata": {"name": name, "group": "web"}, "spec": spec}})
        for name, (kind, spec) in resources.items()
    ]
    result = units.UnitSet()
    units.render_group(
        result,
        "c",
        "n1",
        pb.Group(metadata={"name": "web"}),
        objects,
        lambda obj, _: ["ExecStart=server"] * (obj.WhichOneof("kind") in ("postgresql", "pooler")),
    )
    return result


@pytest.mark.parametrize("kind", [kind.field for kind in RESOURCES.values()])
def test_every_kind_runs_or_is_reported(kind: str) -> None:
    specs = {
        "virtual_ip": {"address": "192.0.2.9/24", "interface": {"name": "eth0"}},
        "ocf_resource": {"agent": "ocf:heartbeat:Dummy"},
    }
    result = render(it=(kind, specs.get(kind, {})))
    assert len(result.omissions) == (kind in NEEDS_HASYS), "add a new kind to hasys/node/standalone/units.py"


def test_program_runs_without_its_dns_name() -> None:
    result = render(app=("application", {**RUN, "after": ["it"]}), it=("dns_name", {}))
    assert result.units == {"web": ["standalone-c.web.it.service", "standalone-c.web.app.service"]}


def test_program_does_not_run_without_its_data() -> None:
    result = render(app=("application", {**RUN, "after": ["db"]}), db=("ocf_resource", {"promotable": True}))
    assert result.files == {}
    assert has_message(result.omissions[1], "standalone.needs_omitted", name="web/app", other="db")


def test_existing_unit_cannot_start_before_its_disk_is_mounted() -> None:
    result = render(disk=("shared_disk", {}), db=("systemd_unit", {"unit": "db.service", "after": ["disk"]}))
    settings = result.files[f"db.service.d/{units.DROP_IN_NAME}"].splitlines()
    assert {"Requires=standalone-c.web.disk.service", "After=standalone-c.web.disk.service"} <= {*settings}


def test_reservation_is_removed_before_the_mount_if_hasys_works() -> None:
    result = render(disk=("shared_disk", {"device": "/dev/sdb", "reservation": "Auto"}))
    _, removal, mount = (line for line in "".join(result.files.values()).splitlines() if line.startswith("ExecStart"))
    assert removal.startswith("ExecStart=-")
    assert shlex.split(removal)[-3:] == ["hasys.node.volumes.reservations", "/dev/sdb", "web"]
    assert "mount" in mount


def test_address_of_another_site_is_not_added() -> None:
    result = render(ip=("virtual_ip", {"address": "192.0.2.9/24", "interface": {"name": "eth0"}, "nodes": ["dr"]}))
    assert ("192.0.2.9" in str(result.files), result.omissions) == (False, [])


def test_variables_are_only_in_the_private_file() -> None:
    start, stop = ({"command": ["ctl"], "env": {"KEY": value}} for value in ('secret"$', "secret2"))
    files = render(app=("application", {"start": start, "stop": stop})).files
    (name,) = (name for name, text in files.items() if "secret" in text)
    assert name.endswith(units.ENVIRONMENT_NAME)
    assert r'KEY="secret\"\$"' in files[name].splitlines()


def test_arguments_are_not_expanded_by_systemd() -> None:
    assert units.command_line('a "b"\\', "$X %n", ";", "\n") == r'/usr/bin/env "a \"b\"\\" "$$X %%n" ";" "\x0a"'


def test_jobs_outlast_a_stopped_service_but_require_its_disk() -> None:
    result = render(
        disk=("shared_disk", {}),
        db=("systemd_unit", {"unit": "db.service", "after": ["disk"]}),
        jobs=("scheduled_jobs", {"after": ["db"]}),
    )
    settings = result.files["standalone-c.web.jobs.service"].splitlines()
    assert [line for line in settings if line.startswith("Requires=")] == ["Requires=standalone-c.web.disk.service"]
    assert "After=standalone-c.web.db.service" in settings


def test_unit_of_the_jobs_opens_and_closes_their_gate(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("hasys.model.scheduled_jobs.RUN_DIR", str(tmp_path))
    settings = render(jobs=("scheduled_jobs", {})).files["standalone-c.web.jobs.service"].splitlines()
    for prefix, status in (("ExecStart=/", 0), ("ExecStop=/", 1)):
        for line in (line for line in settings if line.startswith(prefix)):
            assert str(tmp_path) in line
            subprocess.run(shlex.split(line.partition("=")[2]), check=True)
        assert subprocess.run(["sh", "-c", gate_program("web", "python3")], check=False).returncode == status


def test_database_is_not_killed_during_a_long_recovery_or_shutdown() -> None:
    spec = {"start": ["up"], "stop": ["down"], "start_timeout": {"seconds": 300}, "stop_timeout": {"seconds": 120}}
    result = render(db=("database", spec))
    assert has_message(result.changes[0], "standalone.timeouts_replaced", name="web/db")
    lines = result.files["standalone-c.web.db.service"].splitlines()
    assert [line for line in lines if line.startswith("Timeout")] == ["TimeoutStartSec=86400", "TimeoutStopSec=86400"]
