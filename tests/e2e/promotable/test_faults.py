"""Inject seeded random faults into a promotable Redis and MariaDB while a client writes.

``make promotable`` runs this. The limits on the loss of acknowledged writes are in docs/advanced/ocf-promotable.md.
"""

import os
import random
import signal
import time
from contextlib import suppress

import pytest

from tests.support.promotable.products import MariaDB, Product, Redis
from tests.support.promotable.service import TIMEOUT_SECONDS, PromotableService, promotable_service

SEED, TIMES = int(os.environ.get("HASYS_SEED", "1")), int(os.environ.get("HASYS_TIMES", "20"))
ROUNDS = os.environ.get("HASYS_ROUNDS", f"1-{TIMES}")
"""The first and the last round to run, for repeating a part of a run."""
ACTIVE_FAULTS = ("power loss", "kill of the database", "partition", "frozen node", "kill of the agent", "switchover")
STANDBY_FAULTS = ("power loss", "kill of the database", "partition", "frozen node")
LEASE_SECONDS = 1.1
MAX_LAG_SECONDS = 0.5
"""The replication lag of Redis that the test allows for. It is usually below a millisecond."""


def plan_faults() -> list[tuple[str, bool]]:
    """Return the faults, each with whether it hits the Active. Every ten faults contain each one once."""
    generator, faults = random.Random(SEED), list[tuple[str, bool]]()
    while len(faults) < TIMES:
        deck = [(fault, True) for fault in ACTIVE_FAULTS] + [(fault, False) for fault in STANDBY_FAULTS]
        faults += generator.sample(deck, len(deck))
    return faults[:TIMES]


def inject(service: PromotableService, fault: str, node: str, seconds: float) -> float:
    """Cause a fault, undo it ``seconds`` after the client writes again, and return the time at which it had begun."""
    cluster, lab, machine = service.cluster, service.lab, service.cluster.machine(node)
    frozen: list[int] = []
    match fault:
        case "power loss":
            lab.power_off(node)
        case "kill of the database":
            service.kill(node)
        case "partition":
            lab.partition([node], [name for name in cluster.members if name != node])
        case "frozen node":
            frozen = machine.processes()
            for pid in frozen:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
        case "kill of the agent":
            machine.kill("agent")
        case "switchover":
            cluster.hasys("switchover", service.group, timeout=TIMEOUT_SECONDS)
    began = time.monotonic()
    time.sleep(seconds)  # The duration of the fault.
    service.wait_for_writes()
    if frozen:
        # Without a watchdog, a frozen primary responds at the node's own address until its guard has run.
        with service.excusing(node):
            machine.thaw(frozen)
            active = cluster.group(service.group)["active"]
            service.until(lambda: active == node or not service.is_promoted(node), "the guard to fence the node")
    lab.heal()
    if not machine.on:
        lab.power_on(node)
    return began


def recover(service: PromotableService) -> tuple[str, bool]:
    """Wait until the group is redundant again. Return the Active, and whether a diverged MariaDB had to be restored."""
    product, cluster, restored = service.product, service.cluster, list[str]()

    def restore_diverged_replica() -> None:
        message, active = service.resource_message(), service.latest_status()["active"]
        if "1236" in message and isinstance(product, MariaDB) and not restored:
            node = next(name for name in cluster.nodes if name != active)
            print(message)
            cluster.hasys("maintenance", "on", node)
            cluster.machine(node).kill_all("--datadir=/var/lib/mysql")
            product.restore_backup(cluster.machine(node), cluster.machine(active))
            cluster.hasys("maintenance", "off", node)
            restored.append(node)

    return service.wait_settled(restore_diverged_replica), bool(restored)


@pytest.mark.timeout(7200)
@pytest.mark.parametrize("product", [Redis(), MariaDB()], ids=lambda product: product.name)
def test_random_faults_leave_one_primary_and_lose_no_more_than_the_guide_states(product: Product) -> None:
    first, last = map(int, ROUNDS.split("-"))
    with promotable_service(product) as service:
        service.cluster.apply(service.manifest())
        active, lost_before = service.wait_settled(), set[int]()
        for number, (fault, hits_active) in list(enumerate(plan_faults(), 1))[first - 1 : last]:
            node = active if hits_active else next(name for name in service.cluster.nodes if name != active)
            started = time.monotonic()
            began = inject(service, fault, node, random.Random(f"{SEED}/{number}").uniform(0.2, 4))
            active, was_restored = recover(service)
            lost = {n: at for n, at in service.find_lost_writes(active).items() if n not in lost_before}
            lost_before |= lost.keys()
            span = max(lost.values(), default=0) - min(lost.values(), default=0)
            print(
                f"{product.name} {number:2}: {fault} on the {'Active' if hits_active else 'Standby'} {node}; "
                f"outage {service.longest_outage(started):.1f} s; lost {len(lost)} writes ({span:.2f} s)"
                + ("; restored a diverged replica" if was_restored else ""),
                flush=True,
            )
            service.assert_one_primary()
            if product.name == "redis" and hits_active and fault in STANDBY_FAULTS:
                end = began + (LEASE_SECONDS if fault == "partition" else 0) + MAX_LAG_SECONDS
                assert all(started - MAX_LAG_SECONDS <= at <= end for at in lost.values())
            else:
                assert not lost
        print(f"{product.name}: {len(service.acknowledged())} writes, {len(lost_before)} lost")
