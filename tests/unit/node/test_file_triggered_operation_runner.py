"""Tests that an unreadable command file does not cause other commands to be lost."""

from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.model.errors import Refused
from hasys.node.file_triggered_operation_runner import COMMANDS, ClientTask, watch_directory
from tests.support.messages import pattern


@pytest.mark.parametrize("create", [lambda path: path.symlink_to("missing"), Path.mkdir], ids=["symlink", "directory"])
def test_command_before_an_unreadable_file_is_executed(tmp_path: Path, create: Callable[[Path], None]) -> None:
    first, second, third, *_ = COMMANDS
    (tmp_path / first).touch()
    create(tmp_path / second)
    (tmp_path / third).touch()
    tasks: list[ClientTask] = []
    with pytest.raises(Refused, match=pattern("command_file.unreadable")):
        watch_directory(tmp_path, "n1", tasks.append, lambda line: None, once=True)
    assert len(tasks) == 1
    assert {path.name for path in tmp_path.iterdir()} == {f"{first}.result", second, third}
