"""Tests for the netlink client against a fake kernel, including interrupted dumps and failed requests."""

import errno
import socket
import struct
from collections.abc import Iterator
from threading import Thread

import pytest

from hasys.linux.netlink import (
    HEADER,
    MAX_DUMP_ATTEMPTS,
    NLM_F_ACK,
    NLM_F_DUMP_INTR,
    NLMSG_DONE,
    NLMSG_ERROR,
    Netlink,
    Request,
    messages,
)

ITEM_TYPE, DUMP_TYPE = 20, 22
_ERROR_CODE = struct.Struct("=i")


def pack_message(kind: int, flags: int, sequence: int, body: bytes = b"") -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, flags, sequence, 0) + body + bytes(-len(body) & 3)


class FakeKernel:
    """A netlink peer that answers dumps from ``dumps`` in order and rejects requests whose body is in ``refused``."""

    def __init__(self) -> None:
        client_socket, self._socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.dumps: list[tuple[int, list[bytes]]] = []
        self.refused: dict[bytes, int] = {}
        self.datagram_count = 0
        self.netlink = Netlink(sock=client_socket)
        self._thread = Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        while data := self._socket.recv(65536):
            self.datagram_count += 1
            for kind, flags, sequence, body in messages(data):
                if kind == DUMP_TYPE:
                    dump_flags, items = self.dumps.pop(0)
                    self._socket.send(b"".join(pack_message(ITEM_TYPE, dump_flags, sequence, item) for item in items))
                    self._socket.send(pack_message(NLMSG_DONE, 0, sequence, bytes(4)))
                elif flags & NLM_F_ACK or body in self.refused:
                    self._socket.send(
                        pack_message(NLMSG_ERROR, 0, sequence, _ERROR_CODE.pack(-self.refused.get(body, 0)))
                    )

    def close(self) -> None:
        self.netlink.close()
        self._thread.join()
        self._socket.close()


@pytest.fixture
def kernel() -> Iterator[FakeKernel]:
    fake = FakeKernel()
    yield fake
    fake.close()


def test_interrupted_dump_is_retried(kernel: FakeKernel) -> None:
    kernel.dumps = [(NLM_F_DUMP_INTR, [b"aaaa"]), (0, [b"aaaa", b"bbbb"])]
    assert kernel.netlink.dump(DUMP_TYPE, b"") == [b"aaaa", b"bbbb"]


def test_dump_that_is_always_interrupted_raises_instead_of_returning_partial_list(kernel: FakeKernel) -> None:
    kernel.dumps = [(NLM_F_DUMP_INTR, [b"aaaa"])] * MAX_DUMP_ATTEMPTS
    with pytest.raises(OSError, match="interrupted by concurrent changes on every attempt"):
        kernel.netlink.dump(DUMP_TYPE, b"")


def test_each_request_in_batch_gets_its_own_result(kernel: FakeKernel) -> None:
    """Also cover the last request of a datagram, the only one acknowledged on success, and a change already in
    effect.
    """
    bodies = [f"{number:04}".encode() for number in range(200)]
    failures = {3: errno.EPERM, 63: errno.EINVAL, 199: errno.ENODEV}
    kernel.refused = {bodies[n]: code for n, code in {**failures, 7: errno.EEXIST}.items()}
    codes = kernel.netlink.change([Request(ITEM_TYPE, 0, body, (errno.EEXIST,)) for body in bodies])
    assert {n: code for n, code in enumerate(codes) if code} == failures
    assert len(codes) == 200
    assert kernel.datagram_count == 4
