"""A guest step (tests/e2e/vm/steps.py) that runs the LoadBalancer driver.

The usage is ``balancer run | stop ADDRESS PORT SERVER[:PORT]...``, or ``balancer conform`` to run the IPVS conformance
checks against the guest's kernel. These settings may appear among the servers:

- ``forwarding=NAT`` and ``protocol=UDP`` set those fields of the spec.
- ``out=SERVER`` marks a server as previously excluded.
- ``spec=JSON`` supplies the whole spec.

``run`` continues until it is killed. Its rules then remain, as when an agent is killed. ``stop`` acts as a later agent.
"""

from collections.abc import Callable
from pathlib import Path

import anyio
from anyio.lowlevel import checkpoint
from google.protobuf import json_format

from hasys.monitors.load_balancer_checks import BackendCheckFactory
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.resources.load_balancer.driver import LoadBalancerDriver
from hasys.resources.load_balancer.ipvs import KernelIpvs
from hasys.v1 import objects_pb2 as pb
from tests.conformance import ipvs
from tests.e2e.vm.steps import run_as_daemon


def print_line(*args: object) -> None:
    print(*args, flush=True)


def create_driver(on_ready: Callable[[], None], address: str, port: str, *servers: str) -> LoadBalancerDriver:
    """Create the driver from the arguments of the step. ``on_ready`` is called as soon as the driver is running."""
    balancer = pb.LoadBalancer(metadata=pb.Metadata(name="balancer", group="web"))
    balancer.spec.address, balancer.spec.port = address, int(port)
    excluded: dict[str, str] = {}
    for arg in servers:
        field, equals, value = arg.partition("=")
        if field == "out":
            excluded[f"{value}:{port}"] = "left out"
            continue
        if field == "spec":
            json_format.Parse(value, balancer.spec)
            continue
        if equals:
            setattr(balancer.spec, field, getattr(pb.LoadBalancerSpec, value))
            continue
        server, _, server_port = arg.partition(":")
        balancer.spec.servers.add(address=server, port=int(server_port or 0))
    balancer.spec.check.timeout.FromSeconds(60)  # Emulation is slow, and no server in these tests hangs.
    create_probe = BackendCheckFactory(Cgroup(Path("/run/balancer")), "guest").create_probe
    drivers: list[LoadBalancerDriver] = []

    def on_change() -> None:
        if drivers and drivers[0].condition.state == State.RUNNING:
            on_ready()

    drivers.append(
        LoadBalancerDriver(
            DriverContext(ResourceInstance("guest", "web", "balancer", 1), checkpoint, on_change, print_line),
            balancer.spec, KernelIpvs(), lambda server: create_probe(balancer, server),
            RuntimeRecords(Path("/run/records")), excluded,
        )
    )  # fmt: skip
    return drivers[0]


async def stop(*args: str) -> None:
    balancer = create_driver(lambda: None, *args)
    assert await balancer.adopt()
    await balancer.stop(force=False)


def step(verb: str, *args: str) -> None:
    """Run the step. tests/e2e/vm/steps.py calls this function by name."""
    if verb == "conform":
        anyio.run(ipvs.main)
    elif verb == "stop":
        anyio.run(stop, *args)
    else:
        run_as_daemon(lambda ready: anyio.run(create_driver(ready, *args).run), Path("/run/told"), Path("/run/pid"))
