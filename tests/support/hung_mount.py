"""Simulate a mount that hangs, for the code of this process."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

_PATIENCE_SECONDS = 10.0


class HungMount:
    """Blocks each access below a directory. One from the event loop, or one that is never abandoned, fails the test."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.responds = threading.Event()
        self.blocked: list[str] = []
        """The path of each call that has had to wait."""

    def wrap(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(path: Any, *args: Any, **kwargs: Any) -> Any:
            if str(path).startswith(str(self.path)) and not self.responds.is_set():
                assert threading.current_thread() is not threading.main_thread(), f"the event loop accesses {path}"
                self.blocked.append(str(path))
                assert self.responds.wait(_PATIENCE_SECONDS), f"the access to {path} was not abandoned"
            return function(path, *args, **kwargs)

        return call


@contextmanager
def hung_mount(path: Path) -> Iterator[HungMount]:
    """Make ``path`` hang, and shorten the timeouts of the drivers."""
    mount = HungMount(path)
    with pytest.MonkeyPatch.context() as patch:
        for name in ("TIMEOUT_SECONDS", "LONG_TIMEOUT_SECONDS"):
            patch.setattr(f"hasys.resources.disk_threads.{name}", 0.5)
        patch.setattr("hasys.resources.disk_threads.CANCEL_GRACE_SECONDS", 0.0)
        for name in ("stat", "lstat", "open", "access", "scandir"):
            patch.setattr(os, name, mount.wrap(getattr(os, name)))
        patch.setattr(Path, "open", mount.wrap(Path.open))
        try:
            yield mount
        finally:
            mount.responds.set()
