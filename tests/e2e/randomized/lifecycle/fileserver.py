"""The service of the file workloads: ``fileserver.py DIRECTORY PORT``.

A client sends a number on a line, and gets it back once it is on disk. The line ``read`` returns all stored numbers.
Numbers are spread over many files, so that most files are no longer written to and a resync does not pass over them.
"""

from __future__ import annotations

import os
import socketserver
import sys
from pathlib import Path

NUMBERS_PER_FILE = 100


def stored_numbers(directory: Path) -> set[int]:
    """Return the numbers in all journal files below a directory. An incomplete last line was never acknowledged."""
    files = (file for file in directory.rglob("*journal*") if file.is_file())
    return {int(line) for file in files for line in file.read_bytes().split(b"\n")[:-1] if line.isdigit()}


def store(directory: Path, number: int) -> None:
    """Append a number to its journal file, durably."""
    file = directory / f"journal.{number // NUMBERS_PER_FILE}"
    is_new = not file.exists()
    with file.open("ab", buffering=0) as journal:
        journal.write(b"\n%d\n" % number)
        os.fsync(journal.fileno())
    if is_new:
        descriptor = os.open(directory, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


class _Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        directory = Path(sys.argv[1])
        for line in self.rfile:
            if line == b"read\n":
                self.wfile.write(" ".join(map(str, stored_numbers(directory))).encode() + b"\n")
            else:
                store(directory, int(line))
                self.wfile.write(line)


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


if __name__ == "__main__":
    _Server(("", int(sys.argv[2])), _Handler).serve_forever()
