"""Whichever call of a program or change of a file fails in a handback, the services run, and only with their data."""

import errno
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.schema.node_steps import service_steps
from hasys.features.protect.steps.services import (
    boot_units,
    disk_handover,
    fstab,
    handback,
    step_command,
    takeover,
)
from hasys.features.protect.steps.services.generated import handover, start_lines, unit_files
from hasys.linux.disks import non_process_holders
from hasys.model.errors import Refused
from hasys.model.service_protection import DataDisk, Findings, Handback, Takeover
from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME
from hasys.util import commands, systemd
from tests.support.messages import has_message, pattern

DATABASE, VIEWER, LOGGER, PROGRAM = "postgresql@15-main.service", "viewer.service", "logger.service", "sensor.service"
UNITS, SOCKET, GUEST = (DATABASE, VIEWER, LOGGER, PROGRAM), "logger.socket", "erp"
ALIASES = {VIEWER: VIEWER, LOGGER: "syslog.service"}
FILE_CHANGES = ("unlink", "rmdir", "symlink", "mkdir", "replace", "rename")


class Machine:
    """A holder whose group has been deleted. It has real files, and simulates the programs."""

    def __init__(self, root: Path, patch: pytest.MonkeyPatch) -> None:
        self.root, self.running, self.enabled = root, set[str](), set[str]()
        self.is_mounted = False
        self.calls: list[str] = []
        self.is_failing: Callable[[str], bool] = lambda call: False
        for module, name in (
            (systemd, "UNIT_DIR"), (systemd, "RUNTIME_DIR"), (takeover, "ALIAS_DIR"), (handover, "ORIGIN_DIR"),
            (boot_units, "POSTGRESQL_CONFIG_DIR"),
        ):  # fmt: skip
            (directory := root / "a/b" / name).mkdir(parents=True)
            patch.setattr(module, name, directory)
        patch.setattr(unit_files, "ORIGIN_DIR", handover.ORIGIN_DIR)
        patch.setattr(takeover, "VENDOR_DIRS", (root,))
        patch.setattr(non_process_holders, "FSTAB", root / "fstab")
        patch.setattr(commands, "Process", self._spawn)
        patch.setattr(disk_handover.reservations, "release", lambda *_: True)
        patch.setattr(disk_handover, "_is_mounted", lambda _: self.is_mounted)
        patch.setattr(fstab, "number_of", lambda _: "")
        patch.setattr(boot_units, "rewrite_keeping_permissions", lambda file, text, _: self._rewrite(file, text))
        patch.setattr(handover, "TRIAL_SECONDS", 0)
        patch.setattr(handover, "environment_file", lambda unit: root / f"{unit}.env")
        patch.setattr(handover, "read_unit", lambda unit: "[Service]\n" * (unit == PROGRAM))
        patch.setattr(handover, "read_origin", lambda _: unit_files.Origin(lines=(self._write_start_line(),)))
        patch.setattr(step_command, "require_root", lambda: None)
        patch.setattr(step_command.path_changes, "get_handlers", lambda _: {})
        patch.setattr(step_command.job_steps, "release", lambda *_: self._record("release jobs"))
        for unit in UNITS:
            (root / unit).write_text(f"[Install]\nAlias={ALIASES.get(unit, '')}\n")
            systemd.write_drop_in(systemd.RUNTIME_DIR / f"{unit}.d" / DROP_IN_NAME, "[Service]\nRestart=no\n")
        systemd.write_drop_in(boot_units.POSTGRESQL_CONFIG_DIR / "15/main/start.conf", "auto\n")
        for unit in (DATABASE, VIEWER, LOGGER):
            takeover.take_over(Takeover(unit, (SOCKET,) * (unit == LOGGER)))
        disk = DataDisk("/dev/san", str(root / "data"), "xfs")
        self.request = Handback("ward", "n1", ("n1", "n2"), UNITS, guests={GUEST: str(root)}, disks=(disk,))
        for name in FILE_CHANGES:
            patch.setattr(os, name, self._watched(name, getattr(os, name)))
        self.calls.clear()

    def hand_back(self, node: str = "n1") -> Findings:
        config: Any = SimpleNamespace(name=node, path=self.root / "node.yaml")
        findings: Findings = step_command.get_handlers(config)[service_steps.hand_back](self.request)
        return findings

    def _write_start_line(self) -> start_lines.StartLine:
        line = start_lines.StartLine(str(self.root / "rc.local"), 1, "/opt/sensor &", "/opt/sensor", "root", "/")
        Path(line.file).write_text(f"{start_lines._disabled_text(line)}\n")
        return line

    def _rewrite(self, file: Path, text: str) -> None:
        self._record(f"write {file.name}")
        file.write_text(text)

    def _record(self, call: str) -> None:
        self.calls.append(call)
        if self.is_failing(call):
            raise OSError(errno.EIO, "Input/output error")

    def _watched(self, name: str, function: Callable[..., None]) -> Callable[..., None]:
        def change(*arguments: Any, **options: Any) -> None:
            path = Path(arguments[name in ("symlink", "replace", "rename")])
            if path.is_relative_to(self.root):
                self._record(f"{name} {path.relative_to(self.root)}")
            function(*arguments, **options)

        return change

    @contextmanager
    def _spawn(self, argv: Sequence[str], **_: object) -> Iterator[SimpleNamespace]:
        words = [word for word in argv if not word.startswith("-") and "://" not in word]
        try:
            self._record(" ".join(words).replace(str(self.root), ""))
            result = commands.Result(argv, 0, self._execute(*words).encode())
        except OSError as error:
            result = commands.Result(argv, 1, b"", str(error).encode())
        yield SimpleNamespace(wait=lambda: result, poll=lambda: result)

    def _execute(self, program: str, verb: str, *names: str) -> str:
        if program == "mount":
            self.is_mounted = True
        elif verb == "start" or program == "systemd-run":
            assert self.is_mounted
            self.running |= {PROGRAM} if program == "systemd-run" else {*names}
        elif verb in ("enable", "autostart", "disable"):
            if any((takeover.ALIAS_DIR / name).is_symlink() for name in names):
                raise OSError("Refusing to operate on alias name or linked unit file")
            self.enabled |= set() if verb == "disable" else {*names}
        elif verb == "show":
            state = "active" if names[0] in self.running else "inactive"
            path = self.root / names[0]
            return f"Id={path.name}\nLoadState=loaded\nActiveState={state}\nResult=success\nFragmentPath={path}\n"
        return ""


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    return Machine(tmp_path, monkeypatch)


def test_services_run_and_start_at_boot(machine: Machine) -> None:
    assert [link.name for link in takeover.ALIAS_DIR.iterdir()] == ["syslog.service"]
    assert machine.hand_back() == Findings()
    assert machine.running == {*UNITS, GUEST}
    assert machine.enabled == {"postgresql.service", VIEWER, LOGGER, SOCKET, GUEST}
    assert [*takeover.ALIAS_DIR.iterdir(), *systemd.UNIT_DIR.iterdir()] == []
    enables = [index for index, call in enumerate(machine.calls) if call.startswith("systemctl enable")]
    assert all(machine.calls.index(f"systemctl start {unit}") < min(enables) for unit in UNITS)


def test_standby_starts_nothing(machine: Machine) -> None:
    machine.hand_back("n2")
    assert (machine.running, machine.enabled, machine.is_mounted) == (set(), set(), False)


def test_each_step_fails_in_turn(tmp_path: Path) -> None:
    """The steps are those of a run without a fault, so a new step is covered by itself."""
    with pytest.MonkeyPatch.context() as patch:
        (control := Machine(tmp_path / "control", patch)).hand_back()
    assert len(set(control.calls)) > 30
    for number, step in enumerate(dict.fromkeys(control.calls)):
        with pytest.MonkeyPatch.context() as patch:
            machine, findings = Machine(tmp_path / str(number), patch), None
            machine.is_failing = step.__eq__
            with suppress(Refused, OSError):
                findings = machine.hand_back()
            own_start = {name for name in (*UNITS, GUEST) if step.endswith(f" start {name}")} - {PROGRAM}
            expected = {*UNITS, GUEST} - own_start if machine.is_mounted else set()
            assert machine.running == expected, step
            assert machine.is_mounted or step.startswith(("mkdir data", "blockdev ", "mount ")), step
            assert (findings is None) == (expected != control.running), step
            assert machine.enabled >= control.enabled or findings is None or findings.warnings, step
            if findings is None:  # The user is told to repeat the command.
                machine.is_failing = lambda call: False
                machine.hand_back()
                assert (machine.running, machine.enabled) == (control.running, control.enabled), step


def test_failure_to_enable_is_a_warning_that_names_the_command(machine: Machine) -> None:
    machine.is_failing = f"systemctl enable {LOGGER}".__eq__
    [warning] = machine.hand_back().warnings
    assert has_message(warning, "unprotect.enable_failed", unit=LOGGER, node="n1")
    assert {VIEWER, SOCKET} <= machine.enabled
    assert (takeover.ALIAS_DIR / "syslog.service").is_symlink()


def test_services_do_not_start_at_boot_without_their_disk(machine: Machine) -> None:
    machine.request = replace(machine.request, boot_units={VIEWER: (VIEWER,)})
    machine.is_failing = lambda call: call.endswith(" fstab")
    assert has_message(machine.hand_back().warnings[0], "protect_disk.fstab_failed")
    assert (machine.running, machine.enabled) == ({*UNITS, GUEST}, set())


def test_nothing_starts_on_a_directory_that_is_not_released(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handback, "RELEASE_TIMEOUT_SECONDS", 0)
    for module in (handback, step_command):
        monkeypatch.setattr(module, "is_write_protected", lambda _: True)
    machine.request = replace(machine.request, directories=("/srv/images",))
    with pytest.raises(Refused, match="/srv/images"):
        machine.hand_back()
    assert machine.running == set()


def test_database_that_is_not_released_blocks_no_unit(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handback, "RELEASE_TIMEOUT_SECONDS", 0)
    monkeypatch.setattr(handback, "is_database_managed", lambda _: True)
    machine.request = replace(machine.request, databases=("17/main",))
    with pytest.raises(Refused, match="17/main"):
        machine.hand_back()
    assert machine.running == {*UNITS, GUEST}


def test_unit_that_does_not_stay_up_is_an_error(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handback, "run_job", lambda verb, unit: machine.running.update({unit} - {DATABASE}))
    with pytest.raises(Refused, match=pattern("unprotect.start_failed", unit=DATABASE)):
        machine.hand_back()
    assert machine.running == {VIEWER, LOGGER, PROGRAM, GUEST}


@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize("is_dangling", [False, True])
def test_link_that_0_6_0_made_for_the_own_name_is_removed(machine: Machine, node: str, is_dangling: bool) -> None:
    (link := takeover.ALIAS_DIR / VIEWER).symlink_to((systemd.UNIT_DIR if is_dangling else machine.root) / VIEWER)
    assert machine.hand_back(node).obstacles == ()
    assert (link.is_symlink(), VIEWER in machine.enabled) == (False, node == "n1")


def test_link_that_is_the_only_way_to_a_unit_stays(machine: Machine) -> None:
    (link := takeover.ALIAS_DIR / VIEWER).symlink_to(machine.root / "opt" / VIEWER)
    machine.hand_back()
    assert (link.is_symlink(), VIEWER in machine.running) == (True, True)
