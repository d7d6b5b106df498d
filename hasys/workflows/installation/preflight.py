"""Check before an installation that clients will reach the service, and that its configuration can be replicated."""

import ipaddress
import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.node_steps import volume_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.modules import templates
from hasys.modules.definition import Listener, Module, is_condition_met
from hasys.modules.parameter_types import FALSE_WORDS
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step, run_on_node
from hasys.workflows.node_selection import check_server_requirements
from hasys.workflows.per_site_virtual_ips import VirtualAddress

if TYPE_CHECKING:
    from hasys.api.client import Client


CONFIG_KEY, CHECK_ADDRESS_KEY = "config", "check-address"
"""The parameters of the library's ``parts/config`` and ``parts/address-check``."""
_CONFIG_DIRECTORY_SUFFIX = "config-folder"
_UNSUPPORTED_FILE_SYSTEMS = ("overlayfs", "nfs", "tmpfs", "squashfs")
_SOCKET_ADDRESSES_SCRIPT = """ss -Hltn "sport = :$0" | awk '{ sub(/:[0-9]+$/, "", $4); print $4 }'"""
_FIND_ADDRESS_SCRIPT = (
    'grep -rnIswF --exclude-dir=.hasys "$@" | grep -vE "^[^:]*:[0-9]+:[[:space:]]*[#;]" | cut -d: -f1,2 | sed -n 1,3p'
)
"""Prints the file and number of the first matching lines that are not comments. Their text may contain a secret."""
_HAS_FILE_SYSTEM_SCRIPT = 'case $1:$(blkid -p -s TYPE -o value "$0") in "$1:$1" | ext4:ext[23]) ;; *) exit 1 ;; esac'


def config_directories(values: Mapping[str, str]) -> list[str]:
    """Return the configuration directories that a group with these parameter values replicates."""
    if values.get(CONFIG_KEY) != "replicated":
        return []
    return [path for name, path in values.items() if name.endswith(_CONFIG_DIRECTORY_SUFFIX)]


async def check_shared_disk(
    cluster: Client, device: str, objects: Iterable[pb.Object], nodes: Sequence[str], timeout: int
) -> None:
    """Raise :class:`Refused` if a node could not mount the disk.

    A failed installation with a shared disk is not rolled back, so the service would stay down.
    """
    specs = (resource.spec for resource in filter(None, map(unwrap_resource, objects)))
    for spec in (spec for spec in specs if getattr(spec, "device", None) == device):
        missing = msg(
            "new_service.shared_disk_missing", t"{device} does not exist; connect the shared disk to every server"
        )
        await check_server_requirements(cluster, nodes, {shlex.join(["test", "-b", device]): missing}, timeout)
        fs_type = getattr(spec, "fs_type", "") or "ext4"
        unformatted = msg(
            "module_install.disk_unformatted",
            "{device} has no {type} file system; the shared disk must already have one, with the service's data",
            device=device,
            type=fs_type,
        )
        probe = shlex.join(["sh", "-c", _HAS_FILE_SYSTEM_SCRIPT, device, fs_type])
        await check_server_requirements(cluster, nodes[:1], {probe: unformatted}, timeout)


async def check_reservations(cluster: Client, group: str, devices: Sequence[str], nodes: Sequence[str]) -> list[str]:
    """Return a warning for each shared disk that a new group could not reserve.

    Raises :class:`Refused` if another group has reserved one.
    """
    calls = [(node, volume_steps.reservation(device, group, list(devices))) for device in devices for node in nodes]
    risks = [await call_step(cluster, node, call) for node, call in calls]
    return [risk for risk in dict.fromkeys(risks) if risk]


def checks_address(values: Mapping[str, str]) -> bool:
    """Return whether the user has left the checks at the virtual IP on."""
    return values.get(CHECK_ADDRESS_KEY, "").lower() not in FALSE_WORDS


async def find_config_obstacle(cluster: Client, directories: Sequence[str], nodes: Sequence[str]) -> str:
    """Return why the configuration directories must stay local, or "". Raises :class:`Refused` if one is missing."""
    for node in nodes:
        for directory in directories:
            result = await run_on_node(cluster, node, ["stat", "-f", "-c", "%T", f"{directory}/."])
            if result.exit_code:
                raise Refused(
                    msg(
                        "module_install.config_missing",
                        "{node}: the configuration directory {path} does not exist; create it, name the right one "
                        "with --set config-folder=..., or add --set config=local",
                        node=node,
                        path=directory,
                    )
                )
            if (file_system := result.output.strip()) in _UNSUPPORTED_FILE_SYSTEMS:
                return msg(
                    "module_install.config_file_system",
                    "{path} is on {type} on {node}, which hasys cannot replicate; keep the configuration identical "
                    "on all servers yourself",
                    path=directory,
                    type=file_system,
                    node=node,
                )
    return ""


async def find_node_specific_config(cluster: Client, directories: Sequence[str], source: str) -> list[str]:
    """Return a warning if the configuration contains an address of ``source``, which no other node can bind."""
    addresses = [
        address for node in (await cluster.status()).nodes if node.name == source for address in node.addresses
    ]
    if not addresses or not directories:
        return []
    patterns = [argument for address in addresses for argument in ("-e", address)]
    command = ["sh", "-c", _FIND_ADDRESS_SCRIPT, "find", *patterns, *directories]
    lines = (await run_on_node(cluster, source, command)).output.splitlines()
    warning = msg(
        "module_install.node_specific_config",
        "the configuration names an address of {node} ({lines}), and every server will use the same files; if a line "
        "must differ between servers, move it to its own file and add --set config-exclude=FILE",
        node=source,
        lines=", ".join(lines),
    )
    return [warning] if lines else []


async def check_listeners(
    cluster: Client, definition: Module, values: Mapping[str, str], address: VirtualAddress, nodes: Sequence[str]
) -> None:
    """Raise :class:`Refused` if the service on one of ``nodes`` would not accept connections at ``address``.

    ``values`` holds the parameters and the name of the group.
    """
    for node in nodes:
        for listener in definition.listeners:
            if not is_condition_met(listener.when, values):
                continue
            argv = listener.addresses or ("sh", "-c", _SOCKET_ADDRESSES_SCRIPT, listener.port)
            result = await run_on_node(cluster, node, shlex.split(templates.render_command(definition, argv, values)))
            lines = list(dict.fromkeys(filter(None, map(str.strip, result.output.splitlines()))))
            hosts = [line for line in lines if not line.startswith("/")]
            if not result.exit_code and not may_accept_clients(hosts, address):
                raise Refused(
                    msg(
                        "module_install.unreachable_service",
                        "{node}: the service accepts clients only on {hosts}, so they could not reach it at {address} "
                        "port {port}; {advice}, and run this command again; nothing was changed. To skip this check, "
                        "add --set check-address=no",
                        node=node,
                        hosts=", ".join(hosts),
                        address=address.ip,
                        port=templates.substitute_placeholders(listener.port, values),
                        advice=_listen_advice(listener, values, [line for line in lines if line not in hosts]),
                    )
                )


def may_accept_clients(hosts: Sequence[str], address: VirtualAddress) -> bool:
    """Return False only if a service that listens on ``hosts`` certainly does not accept connections at ``address``."""
    return not hosts or any(_may_cover(host, address) for host in hosts)


def _may_cover(host: str, address: VirtualAddress) -> bool:
    try:
        parsed = ipaddress.ip_address(host.partition("%")[0].strip("[]"))
    except ValueError:  # The host is "*", or a name that may stand for the virtual IP.
        return host != "localhost"
    # A socket on "::" usually accepts IPv4 too.
    return parsed == address.ip or (parsed.is_unspecified and parsed.version >= address.version)


def _listen_advice(listener: Listener, values: Mapping[str, str], files: Iterable[str]) -> str:
    setting, path = templates.substitute_placeholders(listener.setting, values), ", ".join(files)
    if not setting:
        return msg("module_install.listen_everywhere", "configure it to listen on all addresses, restart it")
    if path:
        return msg("module_install.listen_setting_in_file", t"set '{setting}' in {path}")
    return msg("module_install.listen_setting", t"set '{setting}' in its configuration, restart it")
