"""Specify the Toxiproxy behavior that our tests rely on.

The tests run against the fake, or against the real server if ``TOXIPROXY_ADDRESS`` is set.
"""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
import requests
from toxiproxy import Toxiproxy
from toxiproxy.exceptions import InvalidToxic, NotFound, ProxyExists

from tests.chaos.toxiproxy_launcher import toxiproxy_server

TIMEOUT_SECONDS = 10.0
"""The time within which an expected event must occur."""


class EchoServer:
    """A TCP server that sends back everything it receives."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = "{}:{}".format(*self._listener.getsockname())
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            threading.Thread(target=self._echo, args=(connection,), daemon=True).start()

    def _echo(self, connection: socket.socket) -> None:
        with connection:
            try:
                while data := connection.recv(65536):
                    connection.sendall(data)
            except OSError:
                return

    def close(self) -> None:
        self._listener.close()


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with toxiproxy_server() as address:
        yield address


@pytest.fixture
def toxiproxy(server: str) -> Toxiproxy:
    client = Toxiproxy()
    host, _, port = server.rpartition(":")
    client.update_api_consumer(host, int(port))
    return client


@pytest.fixture
def proxy(toxiproxy: Toxiproxy) -> Iterator[Any]:
    with closing(EchoServer()) as echo:
        created = toxiproxy.create(upstream=echo.address, name="conformance", listen="127.0.0.1:0")
        yield created
        created.destroy()


def connect(proxy: Any) -> socket.socket:
    host, _, port = proxy.listen.rpartition(":")
    return socket.create_connection((host, int(port)), TIMEOUT_SECONDS)


def round_trip(connection: socket.socket, data: bytes) -> bytes:
    """Send ``data`` and return the reply, reading until it is equally long or the connection ends."""
    connection.sendall(data)
    return receive(connection, len(data))


def receive(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count and (chunk := connection.recv(65536)):
        data += chunk
    return data


def test_version_and_proxies_are_reported(toxiproxy: Toxiproxy, proxy: Any) -> None:
    assert toxiproxy.running()
    assert toxiproxy.version()
    assert toxiproxy.get_proxy("conformance").upstream == proxy.upstream
    assert not proxy.listen.endswith(":0")


def test_data_passes_in_both_directions(proxy: Any) -> None:
    data = bytes(range(256)) * 1000
    with connect(proxy) as connection:
        assert round_trip(connection, data) == data


def test_duplicate_proxy_name_is_rejected(proxy: Any, server: str) -> None:
    duplicate = {"name": "conformance", "upstream": proxy.upstream, "listen": "127.0.0.1:0"}
    assert requests.post(f"http://{server}/proxies", json=duplicate, timeout=TIMEOUT_SECONDS).status_code == 409


def test_missing_proxy_or_toxic_is_not_found(toxiproxy: Toxiproxy, proxy: Any, server: str) -> None:
    assert requests.get(f"http://{server}/proxies/nobody", timeout=TIMEOUT_SECONDS).status_code == 404
    with pytest.raises(NotFound):
        proxy.destroy_toxic("nothing")


def test_unknown_type_unknown_stream_and_duplicate_toxic_are_rejected(proxy: Any) -> None:
    with pytest.raises(InvalidToxic):
        proxy.add_toxic(type="gremlin")
    with pytest.raises(InvalidToxic):
        proxy.add_toxic(type="latency", stream="sideways")
    proxy.add_toxic(type="latency", attributes={"latency": 1})
    with pytest.raises(ProxyExists):
        proxy.add_toxic(type="latency", attributes={"latency": 1})


def test_toxic_is_listed_with_all_attributes_and_can_be_removed(proxy: Any) -> None:
    proxy.add_toxic(type="latency", attributes={"latency": 5})
    toxic = proxy.get_toxic("latency_downstream")
    assert (toxic.type, toxic.stream, toxic.toxicity) == ("latency", "downstream", 1)
    assert toxic.attributes == {"latency": 5, "jitter": 0}
    proxy.destroy_toxic("latency_downstream")
    assert proxy.toxics() == {}


@pytest.mark.parametrize("stream", ["upstream", "downstream"])
def test_latency_delays_each_chunk_in_its_direction(proxy: Any, stream: str) -> None:
    with connect(proxy) as connection:
        proxy.add_toxic(type="latency", stream=stream, attributes={"latency": 200})
        started = time.monotonic()
        assert round_trip(connection, b"hello") == b"hello"
        assert time.monotonic() - started >= 0.199
        proxy.destroy_toxic(f"latency_{stream}")
        assert round_trip(connection, b"again") == b"again"


def test_bandwidth_limits_transfer_rate(proxy: Any) -> None:
    proxy.add_toxic(type="bandwidth", stream="upstream", attributes={"rate": 100})
    with connect(proxy) as connection:
        started = time.monotonic()
        data = b"x" * 50_000
        assert round_trip(connection, data) == data
        assert time.monotonic() - started >= 0.4


def test_timeout_discards_data_and_closes_connection_on_expiry(proxy: Any) -> None:
    proxy.add_toxic(type="timeout", stream="upstream", attributes={"timeout": 300})
    with connect(proxy) as connection:
        started = time.monotonic()
        assert round_trip(connection, b"lost") == b""
        assert time.monotonic() - started >= 0.25


def test_zero_timeout_discards_data_until_toxic_is_removed(proxy: Any) -> None:
    with connect(proxy) as connection:
        assert round_trip(connection, b"before") == b"before"
        proxy.add_toxic(type="timeout", stream="upstream", attributes={"timeout": 0})
        connection.sendall(b"lost")
        connection.settimeout(0.3)
        with pytest.raises(TimeoutError):
            connection.recv(100)
        proxy.destroy_toxic("timeout_upstream")
        connection.settimeout(TIMEOUT_SECONDS)
        assert connection.recv(100) == b""  # Discarded data cannot be recovered, so the connection ends.
    with connect(proxy) as connection:
        assert round_trip(connection, b"new") == b"new"


def test_reset_peer_resets_once_data_flows(proxy: Any) -> None:
    proxy.add_toxic(type="reset_peer", stream="upstream", attributes={"timeout": 0})
    with connect(proxy) as connection:
        connection.sendall(b"x")
        with pytest.raises(ConnectionResetError):
            connection.recv(100)


def test_slow_close_delays_end_of_stream(proxy: Any) -> None:
    proxy.add_toxic(type="slow_close", stream="downstream", attributes={"delay": 300})
    with connect(proxy) as connection:
        assert round_trip(connection, b"x") == b"x"
        started = time.monotonic()
        connection.shutdown(socket.SHUT_WR)
        assert connection.recv(100) == b""
        assert time.monotonic() - started >= 0.29


def test_limit_data_closes_connection_after_given_byte_count(proxy: Any) -> None:
    proxy.add_toxic(type="limit_data", stream="downstream", attributes={"bytes": 100})
    with connect(proxy) as connection:
        connection.sendall(b"x" * 60)
        assert receive(connection, 60) == b"x" * 60
        connection.sendall(b"y" * 60)
        assert receive(connection, 60) == b"y" * 40


def test_toxic_with_zero_toxicity_affects_no_connection(proxy: Any) -> None:
    proxy.add_toxic(type="timeout", stream="upstream", toxicity=0.0, attributes={"timeout": 50})
    with connect(proxy) as connection:
        assert round_trip(connection, b"x") == b"x"


def test_disabled_proxy_refuses_new_connections_and_drops_existing_ones(proxy: Any) -> None:
    with connect(proxy) as connection:
        assert round_trip(connection, b"x") == b"x"
        with proxy.down():
            assert connection.recv(100) == b""
            with pytest.raises(ConnectionRefusedError):
                connect(proxy)
    with connect(proxy) as connection:
        assert round_trip(connection, b"up") == b"up"


def test_reset_enables_every_proxy_and_removes_every_toxic(toxiproxy: Toxiproxy, proxy: Any) -> None:
    proxy.add_toxic(type="latency", attributes={"latency": 5})
    proxy.disable()
    toxiproxy.reset()
    assert toxiproxy.get_proxy("conformance").enabled
    assert proxy.toxics() == {}


def test_populate_keeps_matching_proxy_and_replaces_changed_one(toxiproxy: Toxiproxy, proxy: Any, server: str) -> None:
    same = {"name": "conformance", "upstream": proxy.upstream, "listen": proxy.listen}
    proxy.add_toxic(type="latency", attributes={"latency": 5})
    response = requests.post(f"http://{server}/populate", json=[same], timeout=TIMEOUT_SECONDS)
    assert response.status_code == 201
    assert set(proxy.toxics()) == {"latency_downstream"}
    other = {**same, "upstream": "127.0.0.1:9"}
    requests.post(f"http://{server}/populate", json=[other], timeout=TIMEOUT_SECONDS)
    assert toxiproxy.get_proxy("conformance").upstream == "127.0.0.1:9"
