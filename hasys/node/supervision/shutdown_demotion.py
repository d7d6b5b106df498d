"""Run the ``standby`` scripts of a node that was fenced while it shut down.

A fence kills the agent, and systemd starts no new one during a stop.
"""

import anyio
from anyio.lowlevel import checkpoint

from hasys.config import NodeConfig
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import KEPT_DIR, Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import ResourceInstance
from hasys.resources.role_scripts import Role, RoleScripts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.progress import ProgressCallback

WAIT_SECONDS = 5.0
"""How long the shutdown waits for the scripts. They run on afterwards."""


def find_commands(config: NodeConfig) -> list[pb.CommandStep]:
    """Return the Commands in the agent's disk cache whose ``standby`` may run although no Active is known."""
    commands = (obj.command for obj in persistent_object_cache.read_objects(config))
    return [each for each in commands if each.spec.HasField("standby") and not each.spec.standby_needs_active]


async def demote_commands(config: NodeConfig, commands: list[pb.CommandStep], on_error: ProgressCallback) -> None:
    """Run ``standby`` for each Command that still has the Active role. The node must hold no group."""
    records, outputs = RuntimeRecords(config.run_dir / "resources"), OutputFiles(config.run_dir / "output")
    with anyio.move_on_after(WAIT_SECONDS):
        async with anyio.create_task_group() as tasks:
            for command in commands:
                cgroup = Cgroup(node_cgroup_path(config.instance) / KEPT_DIR)
                instance = ResourceInstance(config.name, command.metadata.group, command.metadata.name, 0)
                paths = ServicePaths(instance, cgroup, cgroup, records, outputs)
                scripts = RoleScripts(command, paths, tasks, checkpoint, on_error)
                if scripts.role is Role.ACTIVE:
                    scripts.interrupt()
                    tasks.start_soon(scripts.follow, lambda: Role.STANDBY)
