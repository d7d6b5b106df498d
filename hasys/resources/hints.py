"""Waits until the kernel may have something new to say about addresses and links.

It blocks, in a thread: an event loop that waits with a deadline, looks and waits again wakes a dozen times as often.
"""

from __future__ import annotations

import os
import select
import socket
import threading

from hasys.netlink import RTM_GETADDR, Netlink, read_events

POLL_SECONDS = 0.8
"""Seconds between looks when nothing is heard: below the 1 s within which drift must be repaired."""
POLLS_PER_WAIT = 10
"""Quiet looks after which a wait ends: who waits then knows that the kernel answers."""
POLLS_PER_LINK_DUMP = 40
"""Links change rarely and their dump is the expensive one: due each this many quiet looks, and after each event."""
RTMGRP = 0x1 | 0x10 | 0x100
"""Multicast groups LINK, IPV4_IFADDR and IPV6_IFADDR (linux/rtnetlink.h)."""


class NetlinkListener:
    """Of the network namespace that this process lives in. What the kernel says is not parsed: it is a hint, and a
    lost message (a full buffer) hints just as well."""

    def __init__(self) -> None:
        self._events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
        self._events.bind((0, RTMGRP))
        self._wakeup_fd = os.eventfd(0)
        self._poll = select.poll()
        for descriptor in (self._events.fileno(), self._wakeup_fd):
            self._poll.register(descriptor, select.POLLIN)
        self._netlink = Netlink()
        self._last_dump: list[bytes] = []
        """As the kernel listed them last."""
        self._wait_lock = threading.Lock()
        self._close_lock = threading.Lock()
        self._idle_polls = 0
        self._closed = False

    def wait(self) -> bool | None:
        """Block until addresses may be others than when they were last said to be; True: links too; None: nothing in
        :data:`POLLS_PER_WAIT` looks, or another thread called :meth:`close`. Raises ``OSError``."""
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
                if self.poll_addresses():
                    return False
            return None

    def poll_addresses(self) -> bool:
        """Are the addresses others than at the last look? The kernel's list is compared, not parsed: that costs much,
        and most looks find nothing new. One with a limited lifetime always looks changed. Raises ``OSError``."""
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
