"""A server that runs steps in a guest: ``python -m tests.e2e.vm.steps MODULE...``.

A step is a hasys command or the ``step`` function of a module in tests/e2e/vm. Without KVM, a Python process needs
seconds to import hasys. The server therefore imports the given modules once, and forks for each step.

A client sends one step as a JSON list: ``hasys`` or a module name, followed by the arguments. It receives the output of
the step, and then the exit status on a separate line.
"""

import gc
import json
import os
import socket
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path

SOCKET = Path("/run/steps")


def run_step(argv: list[str]) -> int:
    """Run a step in this process, and return its exit status."""
    if argv[0] != "hasys":
        import_module(f"tests.e2e.vm.{argv[0]}").step(*argv[1:])
        return 0
    from hasys.cli.main import app

    try:
        app(argv[1:], prog_name="hasys")
    except SystemExit as e:
        return e.code if isinstance(e.code, int) else int(e.code is not None)
    return 0


def run_as_daemon(work: Callable[[Callable[[], None]], None], log: Path, pid_file: Path) -> None:
    """Run ``work`` in a background process that continues until it is killed.

    ``work`` receives a callback. The step ends when ``work`` calls it.
    """
    read_fd, write_fd = os.pipe()
    if os.fork():
        os.close(write_fd)
        assert os.read(read_fd, 1), log.read_text()
        return
    os.setsid()
    for descriptor in (1, 2):
        os.dup2(os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND), descriptor)
    pid_file.write_text(str(os.getpid()))
    try:
        work(lambda: os.write(write_fd, b"."))
    except BaseException as e:
        print(repr(e), flush=True)
    finally:
        os._exit(1)


def handle_request(connection: socket.socket) -> int:
    """Run the requested step in a child process that writes to the connection. Return its exit status."""
    with connection.makefile("r") as request:
        argv = json.loads(request.readline())
    child = os.fork()
    if child:
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    status = 1
    try:
        for descriptor in (1, 2):
            os.dup2(connection.fileno(), descriptor)
        status = run_step(argv)
    except BaseException as e:
        print(repr(e))
    finally:
        sys.stdout.flush()
        os._exit(status)


def main() -> None:
    for name in ("anyio._backends._asyncio", *sys.argv[1:]):
        import_module(name)
    gc.freeze()
    temporary = SOCKET.with_suffix(".new")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(temporary))
        listener.listen()
        temporary.rename(SOCKET)
        while True:
            with listener.accept()[0] as connection:
                status = handle_request(connection)
                connection.sendall(f"\n{status}".encode())
                connection.shutdown(socket.SHUT_RDWR)


if __name__ == "__main__":
    main()
