"""A DRBD volume in memory, for the tests of its replica record."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from hasys.model.drbd_status import Peer, Volume
from tests.support.messages import english

IN_SYNC = Volume("Secondary", "UpToDate", 4, (Peer("", "Connected", "Secondary", "UpToDate", 0),))
DISCONNECTED = Volume("Secondary", "UpToDate", 4, (Peer("", "WFConnection", "Unknown", "DUnknown", 0),))
STAND_ALONE = Volume("Secondary", "UpToDate", 4, (Peer("", "StandAlone", "Unknown", "DUnknown", 4),))
SUSPENDED = replace(DISCONNECTED, role="Primary", blocked=english("drbd_status.suspended"))
RESYNCING = Volume("Secondary", "UpToDate", 4, (Peer("", "SyncSource", "Secondary", "Inconsistent", 4),))


@dataclass
class FakeHold:
    """A hold in memory."""

    is_placed: bool = False
    before_place: Callable[[], None] = lambda: None

    def exists(self) -> bool:
        return self.is_placed

    def place(self) -> None:
        self.before_place()
        self.is_placed = True

    def lift(self) -> None:
        self.is_placed = False


class FakeDrbd:
    """A DRBD that reports the volume state that the test sets, and whose promotion always succeeds."""

    def __init__(self, volume: Volume) -> None:
        self.volume, self.write_hold = volume, FakeHold()
        self.has_our_handler: bool | None = True
        self.resumptions = 0
        self.has_victim_mark = False

    def is_victim(self, resource: str) -> bool:
        return self.has_victim_mark

    def hold(self, device: str) -> FakeHold:
        return self.write_hold

    async def waits_for_hold(self, resource: str, device: str) -> bool | None:
        return self.has_our_handler

    async def resume_after_lost_peer(self, resource: str, device: str) -> None:
        self.resumptions += 1

    async def status(self, resource: str, device: str) -> Volume:
        return self.volume

    async def set_role(self, role: str, resource: str, timeout: float) -> str:
        assert not self.write_hold.exists(), "without a peer, DRBD would wait for its handler"
        self.volume = Volume("Primary", *(getattr(self.volume, name) for name in ("disk", "size", "peers")))
        return ""
