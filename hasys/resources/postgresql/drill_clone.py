"""Start a clone of a replica as a standalone primary for a drill, as if all other replicas were lost."""

from pathlib import Path

import anyio

from hasys.resources.application.escaped_processes import Escape
from hasys.resources.application.service_interface import Service, ServiceExit, ServicePaths
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, find_cluster
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import ManagedConfig

STOP_TIMEOUT_SECONDS = 60.0
_CONFIG_DIR = Path("/run/hasys-postgresql")
"""The directory for the runtime configuration. The server's user must be able to access it."""
_STANDALONE_SETTINGS = {
    "restore_command": "/bin/false",  # All available WAL is in the clone.
    "recovery_target_timeline": "latest",
    "recovery_min_apply_delay": "0",
    "recovery_end_command": "",
    "archive_cleanup_command": "",
    "primary_conninfo": "",
    "primary_slot_name": "",
    "hot_standby": "off",  # So "ready" means writable.
    "synchronous_standby_names": "",
    "archive_mode": "off",
    "huge_pages": "off",
    "shared_buffers": "128MB",  # The real standby needs its memory too.
}
"""Settings that override every configuration file."""


class DrillClone(Service):
    """The PostgreSQL server of a drill. ``name`` is the cluster name from the manifest."""

    async def find_escape(self) -> Escape:
        return Escape()

    def __init__(self, paths: ServicePaths, name: str) -> None:
        super().__init__(paths)
        self._name = name
        self._server: PostgresServer | None = None

    async def adopt(self) -> bool:
        return False

    async def start(self) -> None:
        if self._server is None:
            cluster = await DiskThreadPool().run(find_cluster, self._name)
            settings = ManagedConfig(
                cluster, _CONFIG_DIR / f"{self.paths.instance.group}-{self.paths.instance.name}.conf"
            )
            await cluster.threads.run(settings.write_main_file)
            await cluster.threads.run(_prepare_recovery, cluster)
            self._server = PostgresServer(cluster, self.paths, settings.main_file, lambda cause: None)
        self.started_at = anyio.current_time()
        await self._server.start(_STANDALONE_SETTINGS)
        await self._server.wait_until_ready()

    async def wait_for_exit(self) -> ServiceExit:
        assert self._server is not None, "the server was not started"
        return await self._server.wait_for_exit()

    async def stop_gracefully(self) -> str:
        if self._server is not None:
            await self._server.stop(STOP_TIMEOUT_SECONDS)
        return ""


def _prepare_recovery(cluster: PostgresCluster) -> None:
    """Make the clone recover at its next start and then open for writing."""
    control_data.remove_signal_files(cluster)
    control_data.remove_placeholder_history_files(cluster)
    write_file(cluster.data / "recovery.signal", "", cluster.user, durable=False)
