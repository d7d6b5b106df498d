"""Find the prefix length and the interfaces that an address agent chooses if its parameters name none."""

import ipaddress
import re
from collections.abc import Mapping

from hasys.features.migration.adoption.product import Inspection
from hasys.features.migration.importing.pacemaker.report import PacemakerImport
from hasys.features.migration.importing.result import Topic
from hasys.model.coded_messages import msg


def complete_addresses(result: PacemakerImport, holders: Mapping[str, str], inspection: Inspection) -> list[str]:
    """Replace the importer's assumptions about each address with the facts of the nodes. Return the obstacles."""
    specs = {(obj["metadata"].get("group", ""), obj["metadata"]["name"]): obj["spec"] for obj in result.objects}
    obstacles = []
    for name, target in result.resources.items():
        if target.kind != "VirtualIP":
            continue
        spec, holder = specs[target.group, target.name], holders[target.group]
        address = spec["address"].partition("/")[0]
        _, output = inspection.run_on(holder, ["ip", "-o", "address", "show", "to", address])
        if live := re.search(r"^\d+: (\S+)\s+inet6? \S+/(\d+)", output, re.MULTILINE):
            spec["address"] = f"{address}/{live[2]}"
        if "interface" in spec:
            continue
        interfaces = {
            node: live[1] if live and node == holder else _find_interface(inspection, node, address)
            for node in (entry["name"] for entry in specs["", target.group]["nodes"])
        }
        if missing := [node for node, interface in interfaces.items() if not interface]:
            obstacles.append(
                msg(
                    "pacemaker_adoption.no_interface",
                    "{node} has no interface in the network of {address}; connect it, or ban {resource} from it",
                    node=missing[0],
                    address=address,
                    resource=name,
                )
            )
        else:
            names = set(interfaces.values())
            spec["interface"] = names.pop() if len(names) == 1 else interfaces
    result.discard_notes(Topic.PREFIX_LENGTH)
    return obstacles


def _find_interface(inspection: Inspection, node: str, address: str) -> str:
    """Return the interface of the most specific direct route to the address, as the agents do, or ""."""
    family = f"-{ipaddress.ip_address(address).version}"
    _, output = inspection.run_on(node, ["ip", "-o", family, "route", "show", "match", address])
    routes = re.findall(r"^[\da-f.:]+/(\d+) dev (\S+)", output, re.MULTILINE)
    return str(max(routes, key=lambda route: int(route[0]))[1]) if routes else ""
