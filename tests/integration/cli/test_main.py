"""Tests for properties of all commands: exit statuses, one-line errors and fast startup."""

import os
import subprocess
import sys
from pathlib import Path

import click
import pytest

from hasys.cli import exit_codes
from hasys.cli.lazy_group import LazyCommand, LazyGroup
from hasys.cli.main import COMMANDS, app
from hasys.model.errors import Conflict, HasysError, NotFound, Refused, TimedOut, Unavailable, Unknown, Unreached
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message


class _FailingCommand(LazyCommand):
    """A command that raises ``error``."""

    error: BaseException

    def load(self) -> click.Command:
        @click.command()
        def fail() -> None:
            raise self.error

        return fail


def _failing_app(error: BaseException) -> LazyGroup:
    lazy = _FailingCommand("", "", "", "")
    object.__setattr__(lazy, "error", error)
    return LazyGroup(table={"fail": lazy})


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (Refused("no"), 1), (Conflict("no"), 1), (NotFound("no"), 1), (Unknown("no"), 4),
        (Unavailable("no"), 1), (Unreached("no"), 3), (TimedOut("no"), 4), (ValueError("no"), 1),
        (PermissionError(13, "Permission denied", "/x"), 1),
    ],
)  # fmt: skip
def test_each_error_exits_with_documented_status(
    error: BaseException, status: int, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as exit_info:
        _failing_app(error).main(["fail"], prog_name="hasys")
    assert exit_info.value.code == status
    captured = capsys.readouterr()
    assert len(captured.err.strip().splitlines()) == 1
    assert "Traceback" not in captured.err


def test_ctrl_c_exits_quietly_with_130(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as exit_info:
        _failing_app(KeyboardInterrupt()).main(["fail"], prog_name="hasys")
    assert exit_info.value.code == 130
    assert capsys.readouterr().err.strip() == ""


def test_usage_error_exits_with_2(hasys: Run) -> None:
    for args in (
        ["nonsense"],
        ["config", "get"],
        ["config", "get", "pods"],
        ["status", "--colour"],
        ["switchover"],
        ["init"],
    ):
        result = hasys(*args)
        assert result.exit_code == exit_codes.USAGE, args


def test_mistyped_command_suggests_closest_match(hasys: Run) -> None:
    assert has_message(hasys("swichover").stderr, "cli.did_you_mean_command", command="'switchover'")


def test_every_command_loads_and_has_help(hasys: Run) -> None:
    for name in COMMANDS:
        result = hasys(name, "--help")
        assert result.exit_code == 0, (name, result.output)
        assert "Usage: hasys " + name in result.output


@pytest.mark.parametrize("args", [["version"], ["--help"], ["init", "--help"]])
def test_offline_commands_do_not_import_grpc(args: list[str]) -> None:
    code = (
        "import sys; from hasys.cli.main import app\n"
        "try: app(sys.argv[1:], prog_name='hasys')\n"
        "except SystemExit: pass\n"
        "assert not {'grpc', 'google.protobuf'} & set(sys.modules)"
    )
    process = subprocess.run([sys.executable, "-c", code, *args], capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr


def test_supervisor_imports_neither_grpc_nor_asyncio() -> None:
    code = (
        "import sys, hasys.cli.commands.processes, hasys.node.supervision.supervisor\n"
        "assert not {'grpc', 'google.protobuf', 'asyncio', 'rich', 'cryptography'} & set(sys.modules)"
    )
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr


def test_textual_is_imported_only_when_top_runs() -> None:
    code = (
        "import sys, hasys.cli.commands.status, hasys.cli.top.command\n"
        "import hasys.cli.commands.operations, hasys.cli.commands.get\n"
        "assert 'textual' not in sys.modules"
    )
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_prints_a_script_for_each_shell(hasys: Run, shell: str) -> None:
    result = hasys("completion", shell)
    assert result.exit_code == 0
    assert "_HASYS_COMPLETE" in result.output


@pytest.mark.parametrize(
    ("typed", "word"),
    [
        ("hasys sw", "switchover"), ("hasys config get virt", "virtualips"), ("hasys help sw", "switchover"),
        ("hasys help node rem", "remove"),
    ],
)  # fmt: skip
def test_completion_knows_commands_and_kinds(typed: str, word: str) -> None:
    position = str(typed.count(" "))
    environment = {**os.environ, "_HASYS_COMPLETE": "bash_complete", "COMP_WORDS": typed, "COMP_CWORD": position}
    command = [sys.executable, "-m", "hasys"]
    process = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert f"plain,{word}" in process.stdout.split()


@pytest.mark.parametrize("words", ["statsu", "help", "help statsu", "node lst", "check --bogus", "--bogus"])
def test_completion_after_a_typo_or_help_prints_only_completions(words: str) -> None:
    typed = f"hasys {words} --h"
    position = str(typed.count(" "))
    environment = {**os.environ, "_HASYS_COMPLETE": "bash_complete", "COMP_WORDS": typed, "COMP_CWORD": position}
    command = [sys.executable, "-m", "hasys"]
    process = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (process.returncode, process.stderr) == (0, "")
    assert process.stdout.split() in ([], ["plain,--help"])


def test_context_option_is_accepted_before_or_after_command(hasys: Run, tmp_path: Path) -> None:
    missing = tmp_path / "missing.yaml"
    for args in (["--context", missing, "status"], ["status", "--context", missing]):
        result = hasys(*args)
        assert result.exit_code == 1
        assert str(missing) in result.stderr


def test_missing_settings_error_names_expected_file(
    hasys: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "shop" / "client").mkdir(parents=True)
    (tmp_path / "shop" / "client" / "client.yaml").touch()
    monkeypatch.chdir(tmp_path)
    stderr = hasys("status").stderr
    assert str(tmp_path / "config" / "hasys" / "client.yaml") in stderr
    assert f"export HASYS_CONTEXT={tmp_path}/shop/client/client.yaml" in stderr
    monkeypatch.setenv("HASYS_CONTEXT", "/nowhere/else.yaml")
    assert "/nowhere/else.yaml" in hasys("status").stderr


def test_every_error_class_has_a_status() -> None:
    statuses = {kind: exit_codes.exit_code_for(kind.__new__(kind)) for kind in HasysError.__subclasses__()}
    unknown_outcome = {kind for kind, status in statuses.items() if status == exit_codes.TIMED_OUT}
    assert unknown_outcome == {Unknown}
    assert set(statuses.values()) == {
        exit_codes.REFUSED,
        exit_codes.TIMED_OUT,
    }  # The third status belongs to a subclass.


def test_root_command_is_lazy() -> None:
    assert isinstance(app, LazyGroup)
