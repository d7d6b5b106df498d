"""The service of the file workloads: ``fileserver.py DIRECTORY PORT [--cache]``.

A client sends a number on a line, and gets it back once it is on disk. The line ``read`` returns all stored numbers.
Numbers are spread over many files, so that most files are no longer written to and a resync does not pass over them.
With ``--cache``, it keeps the numbers in memory and saves them when it is stopped, as Redis does by default.
"""

import os
import signal
import socketserver
import sys
import threading
from pathlib import Path

NUMBERS_PER_FILE = 100
_cached: list[int] = []
_cache_lock = threading.Lock()


def stored_numbers(directory: Path) -> set[int]:
    """Return the numbers in all journal files below a directory. An incomplete last line was never acknowledged."""
    files = (file for file in directory.rglob("*journal*") if file.is_file())
    return {int(line) for file in files for line in file.read_bytes().split(b"\n")[:-1] if line.isdigit()}


def store(directory: Path, *numbers: int) -> None:
    """Append numbers to the journal file of the first one, durably."""
    file = directory / f"journal.{numbers[0] // NUMBERS_PER_FILE}"
    is_new = not file.exists()
    with file.open("ab", buffering=0) as journal:
        journal.write(b"".join(b"\n%d\n" % number for number in numbers))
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
                self.wfile.write(" ".join(map(str, stored_numbers(directory).union(_cached))).encode() + b"\n")
                continue
            if "--cache" in sys.argv:
                with _cache_lock:
                    _cached.append(int(line))
            else:
                store(directory, int(line))
            self.wfile.write(line)


def _save_and_exit(*_: object) -> None:
    with _cache_lock:
        if _cached:
            store(Path(sys.argv[1]), *_cached)
        os._exit(0)


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


if __name__ == "__main__":
    if "--cache" in sys.argv:
        signal.signal(signal.SIGTERM, _save_and_exit)
    _Server(("", int(sys.argv[2])), _Handler).serve_forever()
