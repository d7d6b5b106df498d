"""Test how a drill explains a unit that has failed."""

from pathlib import Path

import pytest

from hasys.features.drills.sandbox.systemd import SandboxSystemctl
from hasys.features.drills.sandbox.unit_failures import LogFiles, describe_failed_command
from hasys.util.async_commands import CommandRunner
from tests.support.messages import has_message


def shown(program: str, result: str, ignores_errors: str = "no") -> str:
    times = "start_time=[n/a] ; stop_time=[n/a] ; pid=7"
    return (
        f"ExecStart={{ path={program} ; argv[]={program} -x ; ignore_errors={ignores_errors} ; {times} ; {result} }}\n"
    )


@pytest.mark.parametrize(
    ("result", "code"),
    [
        ("code=exited ; status=1", "drill_sandbox.command_failed"),
        ("code=exited ; status=203", "drill_sandbox.command_not_run"),
        ("code=dumped ; status=11/SEGV", "drill_sandbox.command_killed"),
    ],
)
def test_failed_command_is_named(result: str, code: str) -> None:
    harmless = shown("/bin/a", "code=exited ; status=0") + shown("/bin/b", "code=exited ; status=1", "yes")
    assert describe_failed_command(harmless + shown("/bin/c", "code=(null) ; status=0/0")) == ""
    assert has_message(describe_failed_command(harmless + shown("/bin/c", result)), code, program="/bin/c")


def test_only_new_lines_of_the_programs_own_logs_are_read(tmp_path: Path) -> None:
    (tmp_path / "samba").mkdir()
    (log := tmp_path / "samba/log.smbd").write_text("earlier error\n")
    files = LogFiles(str(tmp_path))
    assert files.read_new("smbd") == ""
    log.write_text("earlier error\ncannot open the database\n")
    (tmp_path / "samba/log.nmbd").write_text("another error\n")
    assert files.read_new("smbd") == "cannot open the database\n"


@pytest.mark.anyio
async def test_start_reports_the_errors_of_a_required_unit(monkeypatch: pytest.MonkeyPatch) -> None:
    replies = {
        "start": (1, "Job for ldap.service failed because the control process exited with error code."),
        "--value -- files.service": (0, "ldap.service"),
        "ExecStartPost -- ldap.service": (0, shown("/etc/init.d/ldap", "code=exited ; status=1")),
        "_SYSTEMD_UNIT=ldap.service": (0, "version 2\nTLS init failed\nstopped.\nStarting ldap failed!\n"),
    }

    async def run(_: object, argv: tuple[str, ...], *__: object, **___: object) -> tuple[int, str]:
        return next((reply for words, reply in replies.items() if f"{words} " in f"{' '.join(argv)} "), (0, ""))

    monkeypatch.setattr(CommandRunner, "run", run)
    code, output = await SandboxSystemctl().call("start", "--", "files.service")
    assert code == 1
    assert output.endswith("/etc/init.d/ldap exited with status 1: TLS init failed / Starting ldap failed!")
