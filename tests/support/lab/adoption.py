"""Run ``hasys protect --from`` on a lab machine, and interrupt it in a chosen phase."""

import json
import os
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from hasys.lab.shell import until
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.router import GATEWAY_OPTIONS, Router

ROUNDS = int(os.environ.get("HASYS_TIMES", "20"))
MAX_MISSED_SECONDS = 0.1
TIMEOUT_SECONDS = 240.0
PHASE_LINES = ("pausing ", "taking over ", "stopping "), ("starting ", "releasing ", "resuming ")
"""How the command announces each phase of an adoption, and of a reversal."""


def create_cluster(lab: Lab, nodes: tuple[str, ...] = ("n1", "n2"), policy: str = "", remote: str = "") -> Cluster:
    """Return a cluster that is not started yet.

    Two nodes have a witness, unless they have a ``policy``. ``remote`` is the name of an observer at another site.
    """
    witness = "w" if len(nodes) == 2 and not policy else None
    options = [*(["--policy", policy] if policy else []), *(["--site", f"{remote}=remote"] if remote else [])]
    if policy == "gateway":
        Router(lab)
        return Cluster(lab, witness=None, options=GATEWAY_OPTIONS)
    if policy == "arbiter":
        stack = ExitStack()
        lab.on_close(stack.close)
        disk = stack.enter_context(shared_disk(lab.record.data / "arbiter"))
        cluster = Cluster(lab, witness=None, options=[*options, "--arbiter", disk.device["n1"]])
        disk.configure_nodes(cluster)
        return cluster
    return Cluster(lab, nodes=nodes, witness=witness, observers=[remote] if remote else [], options=options)


def run_adopt(cluster: Cluster, node: str, product: str, *options: str) -> subprocess.CompletedProcess[str]:
    """Run the command to its end, and return the result whatever its exit status."""
    command = cluster.machine(node).command(*cluster.command("protect", "--from", product, *options))
    return subprocess.run(
        command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False, stdin=subprocess.DEVNULL
    )


def adopt(cluster: Cluster, node: str, product: str, *options: str) -> str:
    """Run the command without confirmation, assert that it succeeds, and return its output."""
    result = run_adopt(cluster, node, product, "--yes", *options)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def interrupt(
    cluster: Cluster, node: str, product: str, phase: int, fault: Callable[[], object], *options: str
) -> None:
    """Run the command until it announces its ``phase``-th phase, from 0. Then kill it and inject the fault."""
    machine, lines = cluster.machine(node), PHASE_LINES["--undo" in options][phase:]
    command = machine.command(
        "env", "PYTHONUNBUFFERED=1", *cluster.command("protect", "--from", product, "--yes", *options)
    )
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        assert process.stdout is not None
        output = []
        for line in process.stdout:
            output.append(line)
            if line.startswith(lines):
                break
        else:
            raise AssertionError(f"the command ended before the phase: {''.join(output)}")
        fault()
        process.kill()
        for pid in machine.processes():
            if b"\0adopt\0" in _read_command_line(pid):
                os.kill(pid, 9)


def _read_command_line(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""


def phases(cluster: Cluster) -> set[str]:
    """Return the phases of the adoptions of all groups."""
    listed = json.loads(cluster.hasys("config", "get", "groups", "-o", "json"))
    groups = listed if isinstance(listed, list) else listed.get("items", [listed])
    return {group["status"].get("adoption", {}).get("phase", "") for group in groups}


def wait_final_phase(cluster: Cluster) -> str:
    """Wait until the adoption is ``Adopted`` or ``Reverted``, and return which. Without groups it is the latter."""
    until(lambda: phases(cluster) in ({"Adopted"}, {"Reverted"}, set()), TIMEOUT_SECONDS, "the handover to end")
    return "Adopted" if phases(cluster) == {"Adopted"} else "Reverted"


def hand_back(cluster: Cluster, node: str, product: str) -> None:
    """Run the reversal, unless an interrupted one has already deleted the groups."""
    if phases(cluster):
        adopt(cluster, node, product, "--undo")
