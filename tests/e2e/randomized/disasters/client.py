"""A client that writes consecutive numbers and logs the acknowledged ones: ``client.py ADDRESS FIRST FILE``.

Each line of FILE has a number and the wall-clock time of its request, in seconds.
"""

import socket
import sys
import time


def main() -> None:
    """Write numbers until the process is killed."""
    address, number, file = sys.argv[1], int(sys.argv[2]), sys.argv[3]
    with open(file, "a", buffering=1) as ack_log:
        while True:
            try:
                with (
                    socket.create_connection((address, 7000), 1) as connection,
                    connection.makefile("rwb", buffering=0) as stream,
                ):
                    connection.settimeout(5)
                    while True:
                        number += 1
                        requested_at = time.time()
                        stream.write(b"%d\n" % number)
                        if int(stream.readline()) == number:
                            ack_log.write(f"{number} {requested_at:.3f}\n")
                        time.sleep(0.02)
            except OSError, ValueError:
                time.sleep(0.1)


if __name__ == "__main__":
    main()
