"""The program that resource agents run as ``crm_attribute``, ``crm_mon`` and so on.

It passes its arguments to the agent of hasys and prints the response. One action may run it a dozen times, so it
imports only built-in modules. :mod:`hasys.resources.ocf_promotable.command_server` installs a copy of this file.
"""

import _socket
import os
import sys
import time

NOT_CONNECTED = 102
"""The exit status of Pacemaker's commands when they cannot reach the cluster."""
CONNECT_ATTEMPTS, CONNECT_RETRY_SECONDS = 50, 0.1
"""An action can outlive the agent that started it, and then waits for the next one."""
RESPONSE_TIMEOUT_SECONDS = 30.0


def _connect(path: str) -> _socket.socket:
    connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM)
    connection.settimeout(RESPONSE_TIMEOUT_SECONDS)
    for _ in range(CONNECT_ATTEMPTS - 1):
        if connection.connect_ex(path) == 0:
            return connection
        time.sleep(CONNECT_RETRY_SECONDS)
    connection.connect(path)
    return connection


def main() -> int:
    """Send the caller, the command and its arguments. The response is the exit status, the output and the errors."""
    command = os.path.basename(sys.argv[0])
    try:
        request = (os.environ["HASYS_OCF_CALLER"], command, *sys.argv[1:])
        connection = _connect(os.environ["HASYS_OCF_SOCKET"])
        connection.sendall(b"\0".join(map(os.fsencode, request)))
        connection.shutdown(_socket.SHUT_WR)
        status, output, errors = b"".join(iter(lambda: connection.recv(65536), b"")).split(b"\0")
    except (KeyError, OSError, ValueError) as error:
        sys.stderr.write(f"{command}: cannot reach the agent of hasys ({error!r})\n")
        return NOT_CONNECTED
    sys.stdout.buffer.write(output)
    sys.stderr.buffer.write(errors)
    return int(status)


if __name__ == "__main__":
    sys.exit(main())
