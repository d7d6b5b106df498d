"""Move an address of an Azure virtual network to this server's interface. No OCF agent does this.

The commands follow the reference manual of "az network nic ip-config" and have not been run against Azure. Each can be
repeated.
"""

import os
import subprocess
import sys


def change_interface(server: str, verb: str, *options: str) -> str:
    """Create or delete the IP configuration, and return the error, or "".

    The configuration is named after the hasys group, so an interface can serve several groups.
    """
    group, interface = server.split("/")
    argv = ["az", "network", "nic", "ip-config", verb, "--resource-group", group, "--nic-name", interface]
    argv += ["--name", f"hasys-{os.environ['HASYS_GROUP']}", *options]
    # The timeout of the Command ends this script together with az.
    result = subprocess.run(argv, capture_output=True, errors="backslashreplace", check=False, stdin=subprocess.DEVNULL)
    if result.returncode:
        return f"az: {(result.stderr.strip() or result.stdout.strip() or 'failed').splitlines()[-1]}"
    return ""


def main(address: str, servers: str) -> None:
    by_node = dict(entry.strip().split("=", 1) for entry in servers.split(",") if "=" in entry)
    node, group = os.environ["HASYS_NODE"], os.environ["HASYS_GROUP"]
    if node not in by_node or any(entry.count("/") != 1 for entry in by_node.values()):
        sys.exit(
            f"{node} is not named as it should be: hasys module upgrade {group} --set cloud-servers={node}=...,..."
        )
    local = by_node.pop(node)
    for server in by_node.values():
        # A server that no longer exists holds no address. If one does still hold it, the assignment fails.
        if error := change_interface(server, "delete"):
            sys.stdout.write(f"{server}: {error}\n")
    sys.exit(change_interface(local, "create", "--private-ip-address", address.partition("/")[0]) or 0)


main(*sys.argv[1:])
