"""Find out whether the guard filters outgoing packets without the netdev egress hook."""

import weakref

from hasys.guard import output_filter
from hasys.guard.address_filter_ruleset import table_name
from hasys.guard.nft import NftError
from hasys.guard.nft_elements import INET, NftElements


class OutputFilterDetector:
    """Looks for the tables of :mod:`hasys.guard.output_filter`.

    It asks the kernel each time, because a restarted guard can choose differently.
    """

    def __init__(self, instance: str) -> None:
        self._table = output_filter.table_name(table_name(instance))
        self._kernel: NftElements | None = None

    def is_in_use(self) -> bool:
        try:
            if self._kernel is None:
                self._kernel = NftElements(self._table, INET)
                weakref.finalize(self, self._kernel.close)
            self._kernel.read_set_keys("announced6")  # Any set would do, and this one is nearly always empty.
        except NftError, OSError:
            return False
        return True

    def announcement_mark(self, interface: str) -> int:
        """Return the mark for announcements that must go through ``lo``, or 0 if they are sent directly."""
        return output_filter.announcement_mark(interface) if self.is_in_use() else 0
