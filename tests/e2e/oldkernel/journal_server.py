"""Runs in a guest with the guest's own Python. Appends each line that it receives to a file, and replies when it is
durable. The line ``?`` returns the file.
"""

import contextlib
import os
import socket
import sys


def serve(address: str, port: int, path: str) -> None:
    with socket.create_server((address, port)) as listener, open(path, "a+b", buffering=0) as file:
        while True:
            with contextlib.suppress(ConnectionError, socket.timeout), listener.accept()[0] as connection:
                connection.settimeout(5)
                line = connection.recv(64)
                if line == b"?\n":
                    connection.sendall(os.pread(file.fileno(), 1 << 20, 0))
                elif line:
                    file.write(line)
                    os.fsync(file.fileno())
                    connection.sendall(line)


if __name__ == "__main__":
    serve(sys.argv[1], int(sys.argv[2]), sys.argv[3])
