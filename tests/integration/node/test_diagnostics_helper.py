"""Tests for the diagnostics of a machine: its inventory and the logs of the hasys processes."""

import json
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from hasys.config.node_yaml_parser import load
from hasys.monitors.host_inventory import collect_inventory, detect_file_type, list_disks, list_units
from hasys.node import diagnostics_helper
from hasys.node.diagnostics_helper import _RoleLog
from hasys.v1 import api_pb2 as api
from tests.support.messages import english

LSBLK = {
    "blockdevices": [
        {"path": "/dev/sda", "type": "disk", "size": 1000, "model": "ACME 1 ", "fstype": None, "label": None,
         "uuid": None, "mountpoint": None, "pkname": None, "maj:min": "8:0"},
        {"path": "/dev/sda1", "type": "part", "size": "900", "model": None, "fstype": "ext4", "label": "data",
         "uuid": "u-1", "mountpoint": "/srv", "pkname": "sda", "maj:min": "8:1"},
        {"path": "/dev/sr0", "type": "rom", "size": 0, "model": "DVD", "fstype": None, "label": None,
         "uuid": None, "mountpoint": None, "pkname": None, "maj:min": "11:0"},
    ]
}  # fmt: skip


def test_disks_are_listed_with_contents_and_empty_drives_are_omitted() -> None:
    disks = list(list_disks(lambda args: json.dumps(LSBLK)))
    assert [(disk.path, disk.size, disk.model, disk.parent) for disk in disks] == [
        ("/dev/sda", 1000, "ACME 1", ""),
        ("/dev/sda1", 900, "", "/dev/sda"),
    ]
    assert (disks[1].file_system, disks[1].mounted) == ("ext4", "/srv")


def fake_runner(**programs: str) -> Callable[[Sequence[str]], str]:
    def run(args: Sequence[str]) -> str:
        if args[0] not in programs:
            raise FileNotFoundError(2, "No such file", args[0])
        return programs[args[0]]

    return run


def test_inventory_names_missing_parts_and_reports_the_rest() -> None:
    inventory = collect_inventory("n1", ["/"], fake_runner(drbdadm="r0 r1\n"))
    assert list(inventory.drbd) == ["r0", "r1"]
    assert list(inventory.missing) == [english("inventory.program_missing", field="disks", program="lsblk")]
    assert "root" in inventory.users
    assert any("127.0.0.1/8" in interface.addresses for interface in inventory.interfaces)
    assert inventory.paths[0].kind == "directory"
    assert any(file_system.size for file_system in inventory.file_systems)


def test_units_are_listed_with_state_and_without_aliases(tmp_path: Path) -> None:
    admin, vendor = tmp_path / "etc", tmp_path / "usr"
    (admin / "multi-user.target.wants").mkdir(parents=True)
    vendor.mkdir()
    for name, text in (("a", "[Install]"), ("b", "[Install]"), ("c", "[Service]"), ("d", "[Install]")):
        (vendor / f"{name}.service").write_text(text)
    (admin / "multi-user.target.wants/a.service").symlink_to(vendor / "a.service")
    (admin / "alias.service").symlink_to(vendor / "a.service")
    (admin / "d.service").symlink_to("/dev/null")
    assert {unit.name[0]: unit.state for unit in list_units([admin, vendor])} == {
        "a": "enabled", "b": "disabled", "c": "static", "d": "masked",
    }  # fmt: skip


def test_path_is_classified_as_file_directory_or_missing(tmp_path: Path) -> None:
    script = tmp_path / "start.sh"
    script.touch(0o755)
    assert detect_file_type(str(script)) == api.PathFacts(path=str(script), kind="file", executable=True)
    assert detect_file_type(str(tmp_path)).kind == "directory"
    assert detect_file_type(f"{tmp_path}/no\0").kind == ""


@pytest.fixture
def node_config_path(tmp_path: Path) -> Path:
    """Create a cluster with ``hasys init`` and return the path of the node.yaml of n1."""
    args = [
        "init",
        "--cluster",
        "demo",
        "--node",
        "n1=127.0.0.1",
        "--node",
        "n2=127.0.0.2",
        "--witness",
        "w=127.0.0.3",
    ]
    command = [sys.executable, "-P", "-m", "hasys", *args, "--save-to", str(tmp_path / "made")]
    subprocess.run(command, check=True, capture_output=True)
    file = tmp_path / "made" / "n1" / "node.yaml"
    with file.open("a") as settings:
        settings.write(f"runDir: {tmp_path}/run\n")
    (tmp_path / "run").mkdir()
    return file


def test_log_lines_of_all_processes_are_merged_chronologically(node_config_path: Path) -> None:
    config = load(node_config_path)
    (config.run_dir / "store.log.1").write_text("2026-01-01 10:00:00,000 INFO a: one\n")
    (config.run_dir / "store.log").write_text("2026-01-01 10:00:02,000 INFO a: three\n  more of it\n")
    (config.run_dir / "guard.log").write_text("2026-01-01 10:00:01,000 INFO b: two\n")
    store, guard = _RoleLog(config, "store"), _RoleLog(config, "guard")
    lines = [line for _, line in sorted([*store.read_last(10), *guard.read_last(10)], key=lambda entry: entry[0])]
    assert [line.split()[-1] for line in lines] == [b"one", b"two", b"three", b"it"]
    with (config.run_dir / "store.log").open("a") as file:
        file.write("2026-01-01 10:00:03,000 INFO a: four\nhalf")
    assert list(store.read_new()) == [b"store | 2026-01-01 10:00:03,000 INFO a: four\n"]
    (config.run_dir / "store.log").write_text("new\n")
    assert list(store.read_new()) == [b"store | new\n"], "it was full"


def test_helper_writes_response_as_protobuf_message(node_config_path: Path) -> None:
    args = [sys.executable, "-P", "-m", diagnostics_helper.__name__, "inventory", "--", str(node_config_path), "/etc"]
    inventory = api.InventoryResponse.FromString(subprocess.run(args, check=True, capture_output=True).stdout)
    assert (inventory.node, inventory.paths[0].kind) == ("n1", "directory")
    assert "cluster: demo" in inventory.settings
