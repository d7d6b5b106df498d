"""The behavior that hasys expects of IPVS, as checks that run against both the fake and the kernel of a VM.

``python -m tests.conformance.ipvs`` runs the checks against the kernel of this machine, which must not be balancing any
other traffic.
"""

import socket
from collections.abc import Awaitable, Callable
from dataclasses import replace

import anyio

from hasys.model.errors import HasysError
from hasys.resources.load_balancer.ipvs import (
    EXPIRE_NODEST_CONN,
    EXPIRE_QUIESCENT_TEMPLATE,
    FLAG_FALLBACK,
    FLAG_HASH_PORT,
    FLAG_PERSISTENT,
    SLOPPY_TCP,
    Backend,
    BackendConfig,
    Forwarding,
    Frontend,
    Ipvs,
    IpvsChange,
    KernelIpvs,
    Operation,
    VirtualService,
    compute_changes,
)

FRONTEND_V4 = Frontend("192.0.2.80", 80, socket.IPPROTO_TCP)
FRONTEND_V6 = Frontend("fd00::80", 53, socket.IPPROTO_UDP)
BACKEND_1, BACKEND_2, BACKEND_3 = (Backend(f"192.0.2.8{number}", 80) for number in (1, 2, 3))
DIRECT = BackendConfig(1, Forwarding.DIRECT)
HASHED_SERVICE = VirtualService(
    "mh", FLAG_FALLBACK | FLAG_HASH_PORT, 0, {BACKEND_1: DIRECT, BACKEND_2: replace(DIRECT, weight=2)}
)


async def reconcile(ipvs: Ipvs, frontend: Frontend, desired: VirtualService, *closed: Backend) -> list[IpvsChange]:
    """Apply and return the changes that turn the service into ``desired``, with weight 0 for the ``closed``
    backends.
    """
    changes = list(compute_changes(await ipvs.get_service(frontend), desired, closed))
    await ipvs.apply(frontend, changes)
    return changes


async def check_applied_service_needs_no_further_changes(ipvs: Ipvs) -> None:
    assert await ipvs.get_service(FRONTEND_V4) is None
    await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE)
    assert await ipvs.get_service(FRONTEND_V4) == HASHED_SERVICE
    assert await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE) == []


async def check_forwarding_methods_and_settings_round_trip(ipvs: Ipvs) -> None:
    backends = dict(
        zip((BACKEND_1, BACKEND_2, BACKEND_3), (BackendConfig(7, forwarding) for forwarding in Forwarding), strict=True)
    )
    for desired in (
        VirtualService("rr"),
        VirtualService("wlc", FLAG_PERSISTENT, 300, backends),
        VirtualService("sh", FLAG_FALLBACK, 0, backends),
    ):
        await reconcile(ipvs, FRONTEND_V4, desired)
        assert await ipvs.get_service(FRONTEND_V4) == desired


async def check_closed_backend_is_kept_with_zero_weight(ipvs: Ipvs) -> None:
    await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE, BACKEND_2)
    closed = {**HASHED_SERVICE.servers, BACKEND_2: BackendConfig(0, Forwarding.DIRECT)}
    assert await ipvs.get_service(FRONTEND_V4) == replace(HASHED_SERVICE, servers=closed)
    assert await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE) == [
        IpvsChange(Operation.SET, BACKEND_2, HASHED_SERVICE.servers[BACKEND_2])
    ]
    assert await ipvs.get_service(FRONTEND_V4) == HASHED_SERVICE


async def check_removing_backend_leaves_others_unchanged(ipvs: Ipvs) -> None:
    await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE)
    assert await reconcile(ipvs, FRONTEND_V4, replace(HASHED_SERVICE, servers={BACKEND_1: DIRECT})) == [
        IpvsChange(Operation.DELETE, BACKEND_2)
    ]
    assert await ipvs.get_service(FRONTEND_V4) == replace(HASHED_SERVICE, servers={BACKEND_1: DIRECT})


async def check_ipv6_and_ipv4_services_coexist(ipvs: Ipvs) -> None:
    other = VirtualService("rr", servers={Backend("fd00::81", 53): DIRECT})
    await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE)
    await reconcile(ipvs, FRONTEND_V6, other)
    assert (await ipvs.get_service(FRONTEND_V4), await ipvs.get_service(FRONTEND_V6)) == (HASHED_SERVICE, other)


async def check_adding_existing_or_changing_missing_entry_fails(ipvs: Ipvs) -> None:
    await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE)
    for change in (
        IpvsChange(Operation.ADD, config=HASHED_SERVICE),
        IpvsChange(Operation.ADD, BACKEND_1, DIRECT),
        IpvsChange(Operation.SET, BACKEND_3, DIRECT),
    ):
        try:
            await ipvs.apply(FRONTEND_V4, [change])
        except HasysError:
            continue
        raise AssertionError(f"{change} was done")


async def check_sysctls_are_disabled_with_last_service(ipvs: Ipvs) -> None:
    sysctls = [SLOPPY_TCP, EXPIRE_QUIESCENT_TEMPLATE, EXPIRE_NODEST_CONN]
    await reconcile(ipvs, FRONTEND_V4, HASHED_SERVICE)
    await reconcile(ipvs, FRONTEND_V6, VirtualService("rr"))
    assert await ipvs.enable_sysctls(sysctls) == sysctls
    assert await ipvs.enable_sysctls(sysctls) == []
    await ipvs.delete_service(FRONTEND_V4, sysctls)
    assert await ipvs.get_service(FRONTEND_V4) is None
    assert await ipvs.enable_sysctls(sysctls) == []
    await ipvs.delete_service(FRONTEND_V6, [EXPIRE_QUIESCENT_TEMPLATE])
    assert await ipvs.enable_sysctls(sysctls) == [EXPIRE_QUIESCENT_TEMPLATE]
    await ipvs.delete_service(FRONTEND_V6, sysctls)
    assert await ipvs.enable_sysctls([]) == []


CHECKS: tuple[Callable[[Ipvs], Awaitable[None]], ...] = (
    check_applied_service_needs_no_further_changes,
    check_forwarding_methods_and_settings_round_trip,
    check_closed_backend_is_kept_with_zero_weight,
    check_removing_backend_leaves_others_unchanged,
    check_ipv6_and_ipv4_services_coexist,
    check_adding_existing_or_changing_missing_entry_fails,
    check_sysctls_are_disabled_with_last_service,
)


async def main() -> None:
    kernel = KernelIpvs()
    await kernel.load_module()
    for check in CHECKS:
        try:
            await check(kernel)
        finally:
            for frontend in (FRONTEND_V4, FRONTEND_V6):
                await kernel.delete_service(frontend, (SLOPPY_TCP, EXPIRE_QUIESCENT_TEMPLATE, EXPIRE_NODEST_CONN))
        print(check.__name__, flush=True)  # type: ignore[attr-defined]


if __name__ == "__main__":
    anyio.run(main)
