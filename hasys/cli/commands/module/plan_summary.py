"""Print what the installation or upgrade of a module will do."""

from hasys.api.schema.kinds import ref_of, unwrap
from hasys.api.schema.manifest import Manifests
from hasys.cli.output.printing import print_message
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.modules import InstallPlan
from hasys.workflows.installation.rollback import SERVICE_KINDS

_SUBJECT_FIELDS = ("address", "path", "mount_point", "unit", "cluster")
"""The fields of a spec that say what a resource manages."""


def print_install_summary(plan: InstallPlan, group: str, manifests: Manifests) -> None:
    """Print one line for each object, the preparation, and the effects on clients and on existing data."""
    first, *others = plan.nodes
    names = ", ".join(plan.nodes)
    print_message(msg("cli_module.plan_group", t"group {group} on {names}:"))
    members = [obj for obj in manifests.objects if ref_of(obj).group]
    for obj in members:
        print_message(f"  {ref_of(obj).kind:<20} {ref_of(obj).name}  {_subject(obj)}".rstrip())
    if (volume := plan.volume) is not None:
        print_message(
            msg(
                "cli_module.plan_volume",
                "first: {device} is created on both servers and filled with the contents of {directory} on {node}",
                device=volume.plan.device,
                directory=volume.directory,
                node=first,
            )
        )
    for step in plan.steps:
        print_message(msg("cli_module.plan_step", t"first, on {names}: {step}"))
    if any(ref_of(obj).kind in SERVICE_KINDS for obj in members):
        print_message(
            msg(
                "cli_module.plan_outage",
                t"The service will be stopped on {names}. Clients are disconnected until hasys has started it again.",
            )
        )
    replicated = [obj for obj in members if obj.HasField("replicated_directory")]
    if replicated and others:
        print_message(
            msg(
                "cli_module.plan_data",
                "The files of {node} will be used ({paths}). Different files on {names} are moved to the quarantine.",
                node=first,
                paths=", ".join(map(_subject, replicated)),
                names=", ".join(others),
            )
        )


def print_restart_notice(plan: InstallPlan, group: str) -> None:
    """Say that an upgrade restarts the group, if it does."""
    for notice in describe_upgrade_restart(plan, group):
        print_message(notice)


def describe_upgrade_restart(plan: InstallPlan, group: str) -> list[str]:
    notices: list[str] = []
    if plan.restart_on and plan.replaces_service:
        notices.append(
            msg(
                "cli_module.plan_replace",
                "The resource that runs the service is replaced, so group {group} will be restarted on {node}, and "
                "its clients are disconnected.",
                group=group,
                node=plan.restart_on,
            )
        )
    if plan.restart_on and plan.changes_directories:
        notices.append(
            msg(
                "cli_module.plan_restart",
                "The replicated directories change, so group {group} will be restarted on {node}, and its clients are "
                "disconnected. A new directory gets the files of {node}; different files on the other servers are "
                "moved to the quarantine.",
                group=group,
                node=plan.restart_on,
            )
        )
    return notices


def _subject(obj: pb.Object) -> str:
    spec = getattr(unwrap(obj), "spec", None)
    return next((str(value) for name in _SUBJECT_FIELDS if (value := getattr(spec, name, ""))), "")
