"""``hasys protect`` takes a shared disk only for a user who sees the proposal or asks for it, and otherwise goes on."""

import asyncio
import re
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from click.testing import CliRunner, Result

from hasys.features.protect.commands import flow, proposal, storage_choice
from hasys.features.protect.steps.services.disk_search import FoundDisk
from hasys.model.errors import Refused, TimedOut
from hasys.model.service_protection import DataDisk, DiskView, Prerequisites, ServiceProfile
from tests.support.messages import has_message

command = import_module("hasys.features.protect.commands.protect")

DISK = DataDisk("/dev/disk/by-id/wwn-1", "/srv/san", "xfs")
FOUND, VIEW = FoundDisk(DISK, "naa.1 512", True, ""), DiskView("naa.1 512", False, "")
PROFILE = ServiceProfile(
    "notes.service",
    Prerequisites("n1", "notes.service", existing_paths=("/srv/san/run.sh", "/var/lib/notes")),
    config_directories=("/etc/notes",),
    data_directories=("/srv/san/notes", "/srv/sandbox"),
)


class Command:
    """Runs the command on a terminal, up to the point at which it builds the group."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.profile, self.found = PROFILE, FOUND
        self.nodes = ["n1", "n2"]
        self.view, self.validate = AsyncMock(return_value=VIEW), AsyncMock()
        self.reserve, self.build, self.install = AsyncMock(return_value=[]), Mock(), Mock()
        monkeypatch.setattr("os.geteuid", lambda: 0)
        monkeypatch.setattr("hasys.features.protect.steps.services.generated.offers.resolve", lambda _: [])
        monkeypatch.setattr(command.guest, "find_guest", lambda _: "")
        monkeypatch.setattr(command, "_inspect", lambda *_, **__: (self.profile, self.nodes))
        monkeypatch.setattr(command, "_choose_address", Mock())
        monkeypatch.setattr(command, "_resolve_module_values", Mock())
        monkeypatch.setattr(proposal, "can_prompt", lambda: True)
        monkeypatch.setattr(flow, "protect_without_module", self.build)
        monkeypatch.setattr(flow, "protect_with_module", self.install)
        monkeypatch.setattr(storage_choice, "show_unit", Mock())
        monkeypatch.setattr(storage_choice, "list_unit_processes", lambda _: [])
        monkeypatch.setattr(storage_choice, "find_disks", lambda *_: [self.found])
        monkeypatch.setattr(storage_choice, "run_with_client", lambda task: asyncio.run(task(None)))
        monkeypatch.setattr(storage_choice, "call_step", self.view)
        monkeypatch.setattr(storage_choice, "check_reservations", self.reserve)
        monkeypatch.setattr(storage_choice.workflow, "check_manifests", self.validate)

    def run(self, options: str = "") -> Result:
        return CliRunner().invoke(command.protect, f"notes {options}", catch_exceptions=False)

    @property
    def built(self) -> ServiceProfile:
        profile: ServiceProfile = self.build.call_args.args[0].profile
        return profile


@pytest.fixture
def protect(monkeypatch: pytest.MonkeyPatch) -> Command:
    return Command(monkeypatch)


@pytest.mark.parametrize("options", ["", "--yes --set data=disk", "--dry-run --no-module --set data=disk"])
def test_disk_replaces_only_what_is_on_it(protect: Command, options: str) -> None:
    protect.reserve.return_value = ["not reserved"]
    protect.run(options)
    assert protect.built.disks == (DISK,)
    assert protect.built.directories == ("/etc/notes", "/srv/sandbox")
    assert protect.built.prerequisites.existing_paths == ("/var/lib/notes",)
    assert protect.built.findings.warnings == ("not reserved",)


@pytest.mark.parametrize("options", ["--yes", "--dry-run", "--expect 0", "--proof drill", "--set data=directory"])
def test_script_still_replicates(protect: Command, options: str) -> None:
    output = protect.run(options).output
    assert protect.built == PROFILE
    assert has_message(output, "protect_disk.available") is not options.startswith("--set")


@pytest.mark.parametrize(
    ("options", "uses_module"),
    [("", False), ("--yes", True), ("--set data=disk", True), ("--yes --no-module --set data=disk", False)],
)
def test_module_keeps_its_own_settings(protect: Command, options: str, uses_module: bool) -> None:
    protect.profile = replace(PROFILE, unit="mariadb.service")
    protect.run(options)
    assert protect.install.called is uses_module
    assert uses_module or protect.built.disks == (DISK,)


def test_standby_needs_each_link_that_leads_to_the_disk(protect: Command, tmp_path: Path) -> None:
    (tmp_path / "data").symlink_to("/srv/san/notes")
    (tmp_path / "logs").symlink_to("/var/log")
    protect.profile = replace(PROFILE, aliases=(f"{tmp_path}/data/all", f"{tmp_path}/logs", "/srv/san/inner"))
    protect.run()
    assert protect.built.aliases == (f"{tmp_path}/data",)
    assert protect.built.prerequisites.existing_paths == ("/var/lib/notes", f"{tmp_path}/data")


def check_fallback(protect: Command, reason: str) -> None:
    for options in ("", "--yes"):
        assert re.search(reason, " ".join(protect.run(options).output.split()))
        assert protect.built == PROFILE
    with pytest.raises(Refused, match=reason):
        protect.run("--yes --set data=disk")


@pytest.mark.parametrize(
    ("view", "reason"),
    [
        (replace(VIEW, identity=""), "n2 does not have the disk"),
        (replace(VIEW, identity="naa.2 512"), "n2 does not have the disk"),
        (replace(VIEW, is_in_use=True), "n2 uses the disk"),
        (replace(VIEW, obstacle="no fsck"), "n2: no fsck"),
    ],
)
def test_unsuitable_standby(protect: Command, view: DiskView, reason: str) -> None:
    protect.view.return_value = view
    check_fallback(protect, reason)


@pytest.mark.parametrize("is_on_san", [True, False])
def test_node_without_the_disk_can_be_left_out(protect: Command, is_on_san: bool) -> None:
    protect.nodes, protect.found = ["n1", "n2", "dr"], replace(FOUND, is_on_san=is_on_san)
    protect.view.side_effect = lambda _, node, call: replace(VIEW, identity="") if node == "dr" else VIEW
    check_fallback(protect, "dr does not have the disk .* add '--node n2'")


@pytest.mark.parametrize("check", ["view", "validate", "reserve"])
def test_failed_check(protect: Command, check: str) -> None:
    getattr(protect, check).side_effect = TimedOut("no answer")
    check_fallback(protect, "no answer")


def test_local_obstacle(protect: Command) -> None:
    protect.found = replace(FOUND, obstacle="in use")
    check_fallback(protect, "/srv/san: in use")


def test_local_disk_is_not_mentioned(protect: Command) -> None:
    protect.found, protect.view.return_value = replace(FOUND, is_on_san=False), replace(VIEW, identity="")
    assert "disk" not in protect.run().output
    assert protect.built == PROFILE
    with pytest.raises(Refused, match="omit --set"):
        protect.run("--set data=disk")
