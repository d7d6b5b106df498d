"""Wait until the kernel's addresses or interfaces may have changed.

The wait blocks in a thread. An event loop that waits with a timeout, polls and waits again would wake up about a dozen
times as often.
"""

import os
import select
import socket
import threading

from hasys.linux.netlink import RTM_GETADDR, Netlink, read_events

POLL_SECONDS = 0.8
"""The polling interval in the absence of events. It is below the 1 s within which drift must be repaired."""
POLLS_PER_WAIT = 10
"""The number of idle polls after which a wait returns, which shows the caller that the kernel still responds."""
POLLS_PER_LINK_DUMP = 40
"""The number of idle polls between interface dumps, which are expensive. An event also triggers a dump."""
RTMGRP = 0x1 | 0x10 | 0x100
"""The multicast groups LINK, IPV4_IFADDR and IPV6_IFADDR (linux/rtnetlink.h)."""


class NetlinkListener:
    """A listener for address and interface changes in the network namespace of this process.

    Events are not parsed. Each one is only a hint that something changed, and so is a lost message (a full buffer).
    """

    def __init__(self) -> None:
        self._events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
        self._events.bind((0, RTMGRP))
        self._wakeup_fd = os.eventfd(0)
        self._poll = select.poll()
        for descriptor in (self._events.fileno(), self._wakeup_fd):
            self._poll.register(descriptor, select.POLLIN)
        self._netlink = Netlink()
        self._last_dump: list[bytes] = []
        """The raw result of the last address dump."""
        self._wait_lock = threading.Lock()
        self._close_lock = threading.Lock()
        self._idle_polls = 0
        self._closed = False

    def wait(self) -> bool | None:
        """Block until the addresses may have changed since the last call. Raise ``OSError`` on failure.

        Return True if the interfaces may have changed too, and False if only the addresses did. Return None after
        :data:`POLLS_PER_WAIT` polls without a change, or if another thread called :meth:`close`.
        """
        with self._wait_lock:
            for _ in range(POLLS_PER_WAIT):
                if self._closed:
                    break
                ready = self._poll.poll(POLL_SECONDS * 1000)
                self._idle_polls = 0 if ready else self._idle_polls + 1
                for _ in read_events(self._events):
                    pass
                if self._idle_polls % POLLS_PER_LINK_DUMP == 0:
                    return True
                if self.poll_for_address_changes():
                    return False
            return None

    def poll_for_address_changes(self) -> bool:
        """Dump the addresses and return whether they differ from the previous dump. Raise ``OSError`` on failure.

        The raw dumps are compared, because parsing is expensive and most polls find nothing new. An address with a
        limited lifetime always appears changed.
        """
        before, self._last_dump = self._last_dump, self._netlink.dump(RTM_GETADDR, bytes(8))
        return self._last_dump != before

    def close(self) -> None:
        """End a pending wait and close the descriptors. Repeated and concurrent calls are safe."""
        with self._close_lock:
            if self._closed:
                return
            self._closed = True
            os.eventfd_write(self._wakeup_fd, 1)
            with self._wait_lock:
                self._events.close()
                self._netlink.close()
                os.close(self._wakeup_fd)
