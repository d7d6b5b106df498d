"""The connections between the processes of this machine, as the kernel reports them."""

import os
import socket
import tempfile

from hasys.linux import local_sockets


def inode(item: socket.socket) -> int:
    return os.fstat(item.fileno()).st_ino


def test_unix_client_is_traced_to_the_path_of_its_server() -> None:
    with (
        tempfile.TemporaryDirectory() as directory,
        socket.socket(socket.AF_UNIX) as server,
        socket.socket(socket.AF_UNIX) as client,
    ):
        server.bind(path := f"{directory}/소켓 1")
        server.listen()
        client.connect(path)
        with server.accept()[0]:
            assert [key for key, name in local_sockets.read_unix_listeners().items() if name == path] == [inode(server)]
            assert [key for key, name in local_sockets.read_unix_clients().items() if name == path] == [inode(client)]
            assert inode(client) in local_sockets.read_socket_inodes(os.getpid())


def test_tcp_client_is_traced_to_the_port_of_its_server() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
        server.accept()[0],
    ):
        assert local_sockets.read_local_tcp_peers()[inode(client)] == server.getsockname()
