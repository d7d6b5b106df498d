"""Move an address of a cloud network to this server's interface, using the cloud provider's CLI.

The commands follow the providers' reference manuals and have not been run against a real cloud: "aws ec2
assign-private-ip-addresses", "gcloud compute instances network-interfaces update" and "az network nic ip-config
create". Each can be repeated.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable


class CloudError(Exception):
    """The provider's CLI failed. The message is its last line of output."""


def run_cli(*argv: str) -> str:
    result = subprocess.run(argv, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    if result.returncode:
        raise CloudError(f"{argv[0]}: {(result.stderr.strip() or result.stdout.strip() or 'failed').splitlines()[-1]}")
    return result.stdout


def release_from_others(change: Callable[[str], None], others: list[str]) -> None:
    """Try to remove the address from the other servers, and print any errors.

    A server that no longer exists holds no address. If one does still hold it, the assignment that follows fails.
    """
    for server in others:
        try:
            change(server)
        except CloudError as e:
            sys.stdout.write(f"{server}: {e}\n")


def move_on_aws(address: str, local: str, others: list[str]) -> None:
    """Assign the address. The same request removes it from the other interface."""
    command = ("aws", "ec2", "assign-private-ip-addresses", "--allow-reassignment")
    run_cli(*command, "--network-interface-id", local, "--private-ip-addresses", address)


def move_on_google(address: str, local: str, others: list[str]) -> None:
    """Move the alias range. An instance can have other aliases, and every update must list them all."""
    alias = f"{address}/{128 if ':' in address else 32}"

    def change(server: str, *, present: bool = False) -> None:
        zone, name = server.split("/")
        described = run_cli("gcloud", "compute", "instances", "describe", name, f"--zone={zone}", "--format=json")
        ranges = json.loads(described)["networkInterfaces"][0].get("aliasIpRanges", [])
        before = [":".join(filter(None, (r.get("subnetworkRangeName"), r["ipCidrRange"]))) for r in ranges]
        if (alias in before) != present:
            after = [*before, alias] if present else [entry for entry in before if entry != alias]
            update = ("gcloud", "compute", "instances", "network-interfaces", "update", name, f"--zone={zone}")
            run_cli(*update, f"--aliases={';'.join(after)}")

    release_from_others(change, others)
    change(local, present=True)


def move_on_azure(address: str, local: str, others: list[str]) -> None:
    """Move the IP configuration. It is named after the hasys group, so an interface can serve several groups."""
    configuration = ("--name", f"hasys-{os.environ['HASYS_GROUP']}")

    def change(server: str, verb: str = "delete", *extra: str) -> None:
        group, interface = server.split("/")
        nic_options = ("--resource-group", group, "--nic-name", interface)
        run_cli("az", "network", "nic", "ip-config", verb, *nic_options, *configuration, *extra)

    release_from_others(change, others)
    change(local, "create", "--private-ip-address", address)


def main(cloud: str, address: str, servers: str) -> None:
    by_node = dict(entry.strip().split("=", 1) for entry in servers.split(",") if "=" in entry)
    node, group = os.environ["HASYS_NODE"], os.environ["HASYS_GROUP"]
    if node not in by_node or (cloud != "aws" and any(entry.count("/") != 1 for entry in by_node.values())):
        sys.exit(
            f"{node} is not named as it should be: hasys module upgrade {group} --set cloud-servers={node}=...,..."
        )
    move = {"aws": move_on_aws, "google": move_on_google, "azure": move_on_azure}[cloud]
    try:
        move(address.partition("/")[0], by_node[node], [entry for name, entry in by_node.items() if name != node])
    except CloudError as e:
        sys.exit(str(e))


main(*sys.argv[1:])
