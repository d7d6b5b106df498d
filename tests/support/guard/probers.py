"""A fake for the guard's address probes."""

from collections.abc import Collection, Mapping

from hasys.guard.clone_detection import AddressClaim
from hasys.guard.fence_plan_entries import Address

OTHER_MAC = "02:00:00:00:00:09"


class FakeProber:
    """A network in which one other machine answers for the addresses in ``answered``."""

    def __init__(self, answered: Collection[str]) -> None:
        self.answered = answered
        self.probes = 0

    def interfaces_of(self, addresses: Collection[str]) -> Mapping[str, str]:
        return dict.fromkeys(addresses, "eth0")

    def exchange(self, targets: Collection[Address]) -> list[AddressClaim]:
        self.probes += 1
        return [AddressClaim(target.address, OTHER_MAC) for target in targets if target.address in self.answered]
