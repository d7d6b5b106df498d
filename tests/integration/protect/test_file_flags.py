"""Test that the plan names the files whose immutable or append-only flag replication would remove."""

import os
from pathlib import Path

import pytest

from hasys.directories.fs import syscalls
from hasys.features.protect.steps.services import inspection, path_changes
from tests.support.messages import has_message

IMMUTABLE, APPEND_ONLY, NO_DUMP = 0x10, 0x20, 0x40


def test_added_directory_names_its_protected_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flags = {"audit.log": APPEND_ONLY, "other": NO_DUMP, "skipped": IMMUTABLE, "user.ini": IMMUTABLE}
    for name in flags:
        (tmp_path / name).touch()
    (tmp_path / "link").symlink_to("user.ini")
    os.mkfifo(tmp_path / "pipe")
    monkeypatch.setattr(inspection, "check_directory", lambda _: "")
    assert not inspection.inspect_paths([str(tmp_path)], "n1").findings.warnings

    # Setting real flags needs a capability, and a file system that has them.
    monkeypatch.setattr(syscalls, "get_flags", lambda fd: flags.get(Path(f"/proc/self/fd/{fd}").readlink().name, 0))
    (warning,) = inspection.inspect_paths([str(tmp_path)], "n1", [f"{tmp_path}/skipped"]).findings.warnings
    assert has_message(warning, "protect.flags_cleared", paths=f"{tmp_path}/audit.log, {tmp_path}/user.ini")
    (obstacle,) = path_changes.check_flags(str(tmp_path), ["skip*"]).obstacles
    assert obstacle == warning
