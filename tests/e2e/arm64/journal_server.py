"""The application in the guests: a server that appends each line that it receives to a file, and acknowledges it.

It first sends the number of bytes in the file and the contents of the file.
"""

import contextlib
import os
import socket
import sys

if __name__ == "__main__":
    server = socket.create_server(("", int(sys.argv[2])))
    while True:
        connection, _ = server.accept()
        with contextlib.suppress(ConnectionError), connection, open(sys.argv[1], "a+b", buffering=0) as journal:
            journal.seek(0)
            contents = journal.read()
            connection.sendall(b"%d\n%s" % (len(contents), contents))
            for line in connection.makefile("rb"):
                journal.write(line)
                os.fsync(journal.fileno())
                connection.sendall(line)
