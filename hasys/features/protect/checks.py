"""The check of ``hasys doctor`` that the applications on this node have no setting that voids the guarantee."""

from collections.abc import Iterator
from pathlib import Path

from hasys.api.schema.kinds import ref_of
from hasys.config import NodeConfig
from hasys.features.protect.steps.proof.risky_settings import check_postgresql, find_risks
from hasys.features.protect.steps.proof.setting_changes import Risk
from hasys.features.protect.steps.services.host_name import check_samba
from hasys.features.protect.steps.services.processes import inspect_processes, list_unit_processes
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.node.doctor.host_checks import WARN, Finding
from hasys.node.programs import query, show_unit
from hasys.reconciler.cluster import persistent_object_cache


def check_application_settings(config: NodeConfig) -> Iterator[Finding]:
    """Yield a warning for each risky setting of the groups that run here, according to the agent's disk cache."""
    objects = persistent_object_cache.read_objects(config)
    virtual_ips = [obj for obj in objects if obj.HasField("virtual_ip")]
    for group in (obj.group for obj in objects if obj.group.status.assignment.node == config.name):
        members = [obj for obj in objects if ref_of(obj).group == group.metadata.name]
        units = [obj.systemd_unit.spec.unit for obj in members if obj.HasField("systemd_unit")]
        title = msg("doctor.check_settings", "settings of {group}", group=group.metadata.name)
        try:
            risks = (
                list(find_risks({unit: show_unit(unit) for unit in units}, [*members, *virtual_ips])) if units else []
            )
            names = [check_samba(unit, inspect_processes(list_unit_processes(show_unit(unit)))) for unit in units]
            risks += (Risk(line, "") for found in names for line in (*found.obstacles, *found.warnings))
            for database in (obj.postgresql for obj in members if obj.HasField("postgresql")):
                risks += check_postgresql(
                    database.metadata.name, _data_directory(database.spec.cluster), is_streaming=True
                )
        except (HasysError, OSError) as error:
            yield Finding(WARN, title, str(error), "")
        else:
            yield from (Finding(WARN, title, risk.problem, risk.fix) for risk in risks)


def _data_directory(cluster: str) -> Path:
    if cluster.startswith("/"):
        return Path(cluster)
    return Path("/", query("pg_conftool", "--short", *cluster.split("/"), "show", "data_directory").strip())
