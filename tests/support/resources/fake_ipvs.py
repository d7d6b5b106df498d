"""An in-memory IPVS. ``tests/conformance/ipvs.py`` checks it against the IPVS of a real kernel."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from hasys.resources.driver import TemporaryError
from hasys.resources.load_balancer.ipvs import BackendConfig, Frontend, Ipvs, IpvsChange, Operation, VirtualService


class FakeIpvs(Ipvs):
    """An IPVS table in memory that rejects duplicate and missing entries as the kernel does."""

    def __init__(self) -> None:
        self.services: dict[Frontend, VirtualService] = {}
        self.enabled_sysctls: set[str] = set()
        self.applied: list[IpvsChange] = []
        """Every change that was applied, in order."""

    async def load_module(self) -> None:
        pass

    async def get_service(self, frontend: Frontend) -> VirtualService | None:
        return self.services.get(frontend)

    async def apply(self, frontend: Frontend, changes: Sequence[IpvsChange]) -> None:
        for change in changes:
            self._apply_change(frontend, change)
            self.applied.append(change)

    def _apply_change(self, frontend: Frontend, change: IpvsChange) -> None:
        service, (verb, backend, config) = self.services.get(frontend), change
        if (service is not None) == (verb is Operation.ADD and backend is None):
            raise TemporaryError("IPVS: File exists" if service is not None else "IPVS: No such process")
        if backend is None:
            if isinstance(config, VirtualService):
                self.services[frontend] = replace(config, servers=service.servers if service is not None else {})
            else:
                del self.services[frontend]
            return
        assert service is not None
        if (backend in service.servers) == (verb is Operation.ADD):
            raise TemporaryError(
                "IPVS: File exists" if backend in service.servers else "IPVS: No such file or directory"
            )
        servers = {other: server for other, server in service.servers.items() if other != backend}
        if isinstance(config, BackendConfig):
            servers[backend] = config
        self.services[frontend] = replace(service, servers=servers)

    async def enable_sysctls(self, sysctls: Collection[str]) -> list[str]:
        disabled = [name for name in sysctls if name not in self.enabled_sysctls]
        self.enabled_sysctls.update(disabled)
        return disabled

    async def delete_service(self, frontend: Frontend, sysctls: Collection[str]) -> None:
        self.services.pop(frontend, None)
        if not self.services:
            self.enabled_sysctls -= {*sysctls}
