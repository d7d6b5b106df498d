"""Test that a program behind the launcher runs, and fails to start, as it would without it."""

import errno
import os
from pathlib import Path

import pytest

from hasys.util import commands, launcher


def test_program_keeps_its_parent_arguments_and_status(tmp_path: Path) -> None:
    (program := tmp_path / "a=b").write_text('#!/bin/sh\necho "$PPID $0 $1"; exit 127\n')
    program.chmod(0o755)
    assert launcher.command_for(program)[0] != str(program)
    result = commands.run([program, "--help"], timeout=60, check=False, environment={"PATH": ""})
    assert (result.status, result.stdout, result.stderr) == (127, f"{os.getpid()} {program} --help\n", "")


@pytest.mark.parametrize(
    ("content", "mode", "number"),
    [
        (b"#!/bin/sh\n", 0o644, errno.EACCES),
        (b"#!/bin/sh\r\n", 0o755, errno.ENOENT),
        (b"", 0o755, errno.ENOEXEC),
        (b"#!\n", 0o755, errno.ENOEXEC),
    ],
)
def test_start_fails_with_the_error_of_the_kernel(tmp_path: Path, content: bytes, mode: int, number: int) -> None:
    (program := tmp_path / "program").write_bytes(content)
    program.chmod(mode)
    with pytest.raises(commands.CommandError) as raised:
        commands.run([program], timeout=60, check=False)
    assert (raised.value.errno, raised.value.filename) == (number, str(program))
