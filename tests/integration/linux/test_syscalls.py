"""Check that hasys runs on a Python that was built against old system headers, as conda's is."""

import ast
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from hasys.linux import syscalls
from tests import ROOT

PACKAGE = ROOT / "hasys"
NEEDS_NEW_HEADERS = {"posix_spawn", "pidfd_open", "pidfd_send_signal", "P_PIDFD", "memfd_create", "TCP_NOTSENT_LOWAT"}
"""The names that are missing or incomplete in the ``os``, ``signal`` and ``socket`` modules of such a Python."""


@pytest.fixture(params=["as it is", "old headers"], autouse=True)
def python_build(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "old headers":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
        monkeypatch.delattr(os, "memfd_create", raising=False)
        monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
        monkeypatch.setattr(os, "posix_spawn", partial(_spawn_without_setsid, os.posix_spawn))


def _spawn_without_setsid(real: Callable[..., int], *args: object, **kwargs: object) -> int:
    if "setsid" in kwargs:
        raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
    return real(*args, **kwargs)


def test_pidfd_signal_reaches_process_and_fails_after_exit() -> None:
    with subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"]) as process:
        pidfd = syscalls.pidfd_open(process.pid)
        try:
            syscalls.pidfd_send_signal(pidfd, signal.SIGKILL)
            status = os.waitid(syscalls.P_PIDFD, pidfd, os.WEXITED | os.WNOWAIT)
            assert status is not None
            assert (status.si_pid, status.si_status) == (process.pid, signal.SIGKILL)
            process.wait()
            with pytest.raises(ProcessLookupError):
                syscalls.pidfd_send_signal(pidfd, signal.SIGKILL)
        finally:
            os.close(pidfd)
    with pytest.raises(ProcessLookupError):
        syscalls.pidfd_open(process.pid)


def test_memfd_is_not_inheritable() -> None:
    with open(syscalls.memfd_create("note"), "w+b", buffering=0) as file:
        assert file.write(b"hello") == 5
        assert os.readlink(f"/proc/self/fd/{file.fileno()}").startswith("/memfd:note")
        assert not os.get_inheritable(file.fileno())


def test_other_modules_do_not_need_new_headers() -> None:
    names = {
        f"{file.relative_to(PACKAGE)}: {node.attr}"
        for file in PACKAGE.rglob("*.py")
        if file.name != "syscalls.py" and "v1" not in file.parts
        if any(name in file.read_text("utf-8") for name in NEEDS_NEW_HEADERS)
        for node in ast.walk(ast.parse(file.read_text("utf-8")))
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name)
        if node.value.id in {"os", "signal", "socket"} and node.attr in NEEDS_NEW_HEADERS
    }
    assert names == set()


def test_spawned_process_is_session_leader() -> None:
    code = "import os, sys; sys.exit(os.getsid(0) != os.getpid() or sys.argv[1:] != ['-a', '--', 'b'])"
    pid = syscalls.spawn(sys.executable, [sys.executable, "-c", code, "-a", "--", "b"], os.environ)
    assert os.waitpid(pid, 0) == (pid, 0)


@pytest.mark.parametrize("is_same_file_system", [True, False])
def test_range_is_copied_to_the_same_offset(tmp_path: Path, is_same_file_system: bool) -> None:
    (tmp_path / "source").write_bytes(b"0123456789")
    destination = tmp_path / "target" if is_same_file_system else syscalls.memfd_create("target")
    with open(tmp_path / "source", "rb") as source, open(destination, "w+b") as target:
        assert syscalls.copy_range(source.fileno(), target.fileno(), 1 << 40, 6) == 4
        assert os.pread(target.fileno(), 20, 0) == bytes(6) + b"6789"
