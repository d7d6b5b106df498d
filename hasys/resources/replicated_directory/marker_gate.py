"""The restore gate of an installation without backups, which can refuse partly restored files but not finish them."""

from collections.abc import Callable, Collection, Sequence

from hasys.directories.control_protocol import Directory
from hasys.model.data_restore import partly_restored_message
from hasys.model.errors import Refused
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.replicated_directory.restore_marker import read_marker


class MarkerGate:
    """Implements :class:`hasys.resources.replicated_directory.driver.RestoreGate`."""

    def __init__(self, group: str) -> None:
        self._group = group

    def list_held(self, *, is_checked: bool) -> Collection[str]:
        return ()

    async def pass_through(
        self,
        directories: Sequence[Directory],
        epoch: int,
        on_progress: Callable[[str], None],
        on_files_ready: Callable[[], None],
    ) -> None:
        for directory in directories:
            try:
                marker = await DiskThreadPool().run(read_marker, directory.path)
            except OSError as error:
                raise Refused(str(error)) from None
            if marker is not None and marker.is_unfinished:
                raise Refused(partly_restored_message(self._group))

    async def interrupt(self) -> None:
        pass
