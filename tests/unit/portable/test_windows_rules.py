"""The logic of the Windows support that needs no Windows."""

from dataclasses import dataclass
from typing import NoReturn

import pytest
from click.testing import CliRunner

from hasys.cli.main import app
from hasys.portable import access_lists, terminal
from hasys.portable.access_lists import READ_RIGHTS, WRITE_RIGHTS, Permission
from hasys.portable.suspend_clock import SuspendAwareClock
from tests.support.messages import has_message

TICK = 0.015625
USER = "S-1-5-21-1-2-3-1001"


class Resumed(Exception):
    pass


@dataclass
class FakeMachine:
    awake: float = 100.0
    asleep: float = 5000.0
    preemption: float = 0.0
    """The time that passes after each reading of a coarse clock."""

    def _read(self, seconds: float) -> float:
        self.awake += self.preemption
        return seconds // TICK * TICK

    def _on_resume(self) -> NoReturn:
        raise Resumed

    def clock(self) -> SuspendAwareClock:
        return SuspendAwareClock(
            lambda: self.awake,
            lambda: self._read(self.awake + self.asleep),
            lambda: self._read(self.awake),
            self._on_resume,
        )


def test_clock_is_precise_between_ticks() -> None:
    machine = FakeMachine(asleep=5000.007)
    clock = machine.clock()
    for _ in range(100):
        machine.awake += 0.001
        assert clock.now() == machine.awake


@pytest.mark.parametrize("seconds", [0.15, 3600.0])
def test_clock_returns_no_time_after_a_suspension(seconds: float) -> None:
    machine = FakeMachine()
    clock = machine.clock()
    machine.asleep += seconds
    with pytest.raises(Resumed):
        clock.now()


@pytest.mark.parametrize(("at_start", "later"), [(0.0, 5.0), (5.0, 0.0)])
def test_preemption_is_not_taken_for_a_suspension(at_start: float, later: float) -> None:
    machine = FakeMachine(preemption=at_start)
    clock = machine.clock()
    machine.preemption = later
    clock.now()


@pytest.mark.parametrize(
    ("permission", "rights", "group"),
    [
        (Permission("S-1-5-32-545", 0x1200A9), READ_RIGHTS, "Users"),
        (Permission("S-1-5-32-545", 0x1200A9), WRITE_RIGHTS, None),
        (Permission("S-1-5-32-545", 0x116), WRITE_RIGHTS, "Users"),  # ProgramData passes this on.
        (Permission("S-1-5-21-1-2-3-513", 0x1F01FF), READ_RIGHTS, "Domain Users"),
        (Permission(USER, 0x1F01FF), READ_RIGHTS, None),
    ],
)
def test_only_groups_of_ordinary_users_make_a_file_public(
    permission: Permission, rights: int, group: str | None
) -> None:
    assert access_lists.find_broad_group([Permission(access_lists.SYSTEM, 0x1F01FF), permission], rights) == group


def test_editor_path_keeps_its_backslashes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(terminal, "IS_WINDOWS", True)
    assert terminal.split_command(r'"C:\Program Files\e.exe" -w C:\x') == [r"C:\Program Files\e.exe", "-w", r"C:\x"]


@pytest.mark.parametrize("command", ["init", "manager protect"])
def test_linux_command_says_so_on_windows(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.cli.platform_support.IS_WINDOWS", True)
    result = CliRunner().invoke(app, [*command.split(), "--anything", "x"])
    assert result.exit_code == 1
    assert has_message(result.output, "platform.needs_linux", what=f"'hasys {command}'")
