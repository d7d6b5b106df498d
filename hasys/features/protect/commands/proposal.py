"""Print the group that ``hasys protect`` proposes, and ask for confirmation."""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict

import click
from rich.cells import cell_len

from hasys.cli.output.printing import print_json, print_message, print_table
from hasys.cli.output_translation import translate
from hasys.features.protect.steps.services.candidates import Candidate
from hasys.features.protect.steps.services.discovery import ApplicationSummary
from hasys.model.coded_messages import msg
from hasys.model.service_protection import ServiceProfile
from hasys.v1 import objects_pb2 as pb


def can_prompt() -> bool:
    return sys.stdin.isatty()


def print_candidates(
    candidates: Sequence[Candidate], applications: Sequence[ApplicationSummary], guests: Sequence[str], output: str
) -> None:
    """Print the services, the applications and the guests that could be protected."""
    if output == "json":
        listing = {"services": list(map(asdict, candidates)), "applications": list(map(asdict, applications))}
        print_json({**listing, "guests": [{"name": name} for name in guests]})
    else:
        rows = [(item.unit, ", ".join(item.ports) or "-", item.description) for item in candidates]
        rows += [(name, "-", translate(msg("guest.description", "Virtual machine (libvirt)"))) for name in guests]
        print_table(("SERVICE", "PORTS", "DESCRIPTION"), rows)
        if applications:
            click.echo()
            print_applications(applications)


def print_applications(applications: Sequence[ApplicationSummary]) -> None:
    """Print a numbered line for each application."""
    for number, item in enumerate(applications, 1):
        line = msg(
            "protect.application_line",
            "Application {number}, {name} ({ports}): {units}",
            number=number,
            name=item.name,
            ports=", ".join(item.ports) or "-",
            units=" ".join(item.units),
        )
        if item.module:
            line += msg(
                "protect.application_module", t"; it needs a module: run 'hasys protect --module {item.module}'"
            )
        print_message(line)


def print_service(profile: ServiceProfile) -> None:
    """Print the users and the ports of a service, or the units of an application with their reasons."""
    if profile.parts:
        print_message(
            msg(
                "protect.application_summary",
                "These units on {node} form one application, and start in this order:",
                node=profile.prerequisites.source,
            )
        )
        for part in profile.parts:
            click.echo(f"  {part.unit:{max(map(len, profile.units))}}  {translate(part.reason)}")
        return
    print_message(
        msg(
            "protect.service_summary",
            "{unit} runs on {node} as {users}. Ports: {ports}",
            unit=profile.unit,
            node=profile.prerequisites.source,
            users=", ".join(profile.users),
            ports=", ".join(dict.fromkeys(map(str, profile.listeners))) or "-",
        )
    )


def print_group(group: str, objects: Sequence[pb.Object]) -> None:
    """Print one line for each part of the group."""
    print_message(msg("protect.proposal", t"Proposed group {group}:"))
    rows = [(translate(label), translate(value)) for obj in objects for label, value in _describe_object(obj)]
    width = max(cell_len(label) for label, _ in rows)
    for label, value in rows:
        click.echo(f"  {label}{' ' * (width - cell_len(label))}  {value}")


def _describe_object(obj: pb.Object) -> Iterator[tuple[str, str]]:
    service, storage = msg("protect.label_service", "Service"), msg("protect.label_disk", "Disk")
    match obj.WhichOneof("kind"):
        case "group":
            yield msg("protect.label_nodes", "Nodes"), ", ".join(node.name for node in obj.group.spec.nodes)
            if obj.group.spec.module.name:
                yield msg("protect.label_module", "Module"), obj.group.spec.module.name
        case "virtual_ip":
            yield msg("protect.label_address", "Virtual IP"), obj.virtual_ip.spec.address
        case "replicated_directory":
            yield msg("protect.label_directory", "Directory"), obj.replicated_directory.spec.path
        case "config_file":
            path = obj.config_file.spec.path
            yield (
                msg("protect.label_file", "File"),
                msg("protect.stored_file", t"{path} (viewers of the group can read it)"),
            )
        case "replicated_volume":
            yield storage, f"{obj.replicated_volume.spec.mount_point} (DRBD)"
        case "shared_disk":
            yield storage, f"{obj.shared_disk.spec.mount_point} ({obj.shared_disk.spec.device})"
        case "systemd_unit":
            yield service, obj.systemd_unit.spec.unit
        case "postgresql":
            spec = obj.postgresql.spec
            yield service, msg("protect.postgresql", "PostgreSQL {name} with streaming replication", name=spec.cluster)
            if spec.clients:
                yield (
                    msg("protect.label_clients", "Clients"),
                    msg("protect.clients", "{networks}, with TLS and a password", networks=", ".join(spec.clients)),
                )
        case "command" if obj.command.metadata.name.endswith("-replies"):
            yield (
                msg("protect.label_routing", "Routing"),
                msg("protect.udp_replies", "UDP replies are sent from the virtual IP"),
            )
        case "monitor" if not obj.monitor.spec.restart.resource.endswith("-replies"):
            yield msg("protect.label_monitor", "Monitor"), _describe_monitor(obj.monitor)


def _describe_monitor(monitor: pb.Monitor) -> str:
    if monitor.spec.HasField("tcp"):
        return msg("protect.monitor_port", t"TCP port {monitor.spec.tcp.port}")
    if monitor.spec.HasField("process"):
        return msg("protect.monitor_process", "process {names}", names=", ".join(monitor.spec.process.names))
    return monitor.metadata.name
