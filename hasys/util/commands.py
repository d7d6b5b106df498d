"""Run other programs with a timeout. The functions block; an event loop uses :mod:`hasys.util.async_commands`.

``subprocess.run`` does not suffice. After its timeout it leaves the program's children running, and it waits forever
for a process that hangs on a disk. On Windows, only ``capture=False`` works, because pipes cannot be polled there.
"""

import errno
import math
import os
import re
import selectors
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import IO, TypedDict, Unpack

from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.output_decoding import decode_output
from hasys.model.value_class import value_class
from hasys.util import launcher

Argv = Sequence[str | os.PathLike[str]]


class IdleTimeout(float):
    """A timeout in seconds that starts again whenever the program or one of its descendants has run."""


UNTIL_STALLED = IdleTimeout(3600.0)
"""The timeout for work that grows with the amount of data. It is long, because ``sync`` sleeps while a disk writes."""
NO_TIMEOUT = math.inf
"""The timeout for a call that its caller cancels, and whose progress cannot be seen in its own processes."""
KILL_TIMEOUT_SECONDS = 1.0
"""The time that a killed program may take to exit before it is abandoned."""
KILL_POLL_SECONDS = 0.005
LATE_OUTPUT_SECONDS = 1.0
"""How long to read after a program has exited. A daemon that it started may never close the inherited pipe."""
MINIMAL_ENVIRONMENT: Mapping[str, str] = {"LC_ALL": "C", "PATH": "/usr/bin:/bin"}
_INTERRUPT_SECONDS = 0.25
_MIN_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 0.001, 1.0
_MAX_PIPE_BYTES = 1 << 20
_PLAIN_WORD = re.compile(r"[\w/][\w@./-]*")

_abandoned: set[Process] = set()
"""The programs that were killed but had not exited when their call returned."""


class CommandError(Refused, OSError):
    """A program could not be run, or it failed. Like a failed system call, this is an ``OSError``."""

    def __init__(self, message: str, argv: Argv, cause: OSError | None = None) -> None:
        super().__init__(message)
        self.filename = os.fspath(argv[0])
        self.errno, self.strerror = (cause.errno, cause.strerror) if cause else (errno.EIO, message)

    def __str__(self) -> str:
        return str(self.args[0])


class ProgramMissing(CommandError, FileNotFoundError):
    """The program is not installed."""


class CommandTimeout(CommandError):
    """The program was killed after its timeout. It may have done a part of its work."""


class CommandHung(CommandTimeout):
    """The program was not started, because an earlier one with the same key still hangs in the kernel."""


class Options(TypedDict, total=False):
    """The settings of a :class:`Process`."""

    stdin: bytes
    """The input. By default there is none, so every prompt is declined."""
    environment: Mapping[str, str]
    """The whole environment. The default is :func:`untranslated_environment`."""
    cwd: str
    capture: bool
    """With False, the program writes to the standard streams of this process."""
    merge_stderr: bool
    """Whether both streams become one: the result's ``stdout``, or without ``capture`` this process's stderr."""
    max_output_bytes: int
    """The amount that is kept from the start of each stream. The default is everything."""
    new_session: bool
    """Whether to detach the program from the signals of this process's terminal and process group."""
    before_exec: Callable[[], None]
    """A function to call in the child. If it fails, the start raises ``subprocess.SubprocessError``."""
    key: Hashable
    """Identifies the commands that would hang for the same reason. The default is the command line."""


@value_class
class Result:
    """The exit status and the output of a program."""

    argv: Argv
    status: int
    stdout_bytes: bytes = b""
    stderr_bytes: bytes = b""

    @property
    def stdout(self) -> str:
        """The output as readable text, which can be stored and sent."""
        return decode_output(self.stdout_bytes)

    @property
    def stderr(self) -> str:
        return decode_output(self.stderr_bytes)

    @property
    def exact_stdout(self) -> str:
        """The output decoded like a file name, so that a path in any encoding still names its file."""
        return os.fsdecode(self.stdout_bytes)

    def check(self) -> Result:
        """Return this result, or raise :class:`CommandError` if the program failed."""
        if not self.status:
            return self
        message = msg(
            "adoption.command_failed",
            "'{command}' exited with status {status}: {output}",
            command=_describe(self.argv),
            status=self.status,
            output=best_error_line(self.stderr or self.stdout) or msg("renew.no_error_output", "no error output"),
        )
        raise CommandError(message, self.argv)


def run(argv: Argv, *, timeout: float, check: bool = True, **options: Unpack[Options]) -> Result:
    """Run a program. Raise :class:`CommandError` if it cannot start or times out, or, with ``check``, if it fails."""
    with Process(argv, timeout=timeout, **options) as process:
        result = process.wait()
    return result.check() if check else result


def output_or_empty(argv: Argv, *, timeout: float, check: bool = True, **options: Unpack[Options]) -> str:
    """Return the output of a program, or "" where :func:`run` would raise."""
    try:
        return run(argv, timeout=timeout, check=check, **options).stdout
    except OSError:  # Without a free descriptor, the error is no CommandError.
        return ""


def untranslated_environment() -> dict[str, str]:
    """Return the environment of this process, with a locale in which output can be parsed."""
    # With the notification socket, systemd's tools would report in the name of this service.
    inherited = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
    return {**inherited, "LC_ALL": "C.UTF-8", "LANGUAGE": "C"}


class Process:
    """A program that starts at once. Leaving the context kills it and its descendants, unless it has exited."""

    def __init__(self, argv: Argv, *, timeout: float, **options: Unpack[Options]) -> None:
        self._argv, self._timeout, self._options = argv, timeout, options
        self._key = options.get("key", tuple(argv))
        for old in list(_abandoned):
            if not (pids := old._survivors()):
                _abandoned.discard(old)
            elif old._key == self._key and time.monotonic() >= old._exit_deadline:
                raise CommandHung(msg("resource.command_not_exited", "process {pid} has not exited", pid=pids[0]), argv)
        self._pipes = selectors.DefaultSelector()
        self._child = child = _spawn(argv, options)
        self._stdin, self._stdout, self._stderr = bytearray(options.get("stdin", b"")), bytearray(), bytearray()
        for pipe, buffer in ((child.stdin, self._stdin), (child.stdout, self._stdout), (child.stderr, self._stderr)):
            if pipe is not None:
                os.set_blocking(pipe.fileno(), False)
                event = selectors.EVENT_WRITE if pipe is child.stdin else selectors.EVENT_READ
                self._pipes.register(pipe, event, (pipe, buffer))
        self._last_event = self._last_sample = time.monotonic()
        self._deadline, self._read_until = self._last_event + timeout, math.inf
        self._activity: object = None
        self._killed: dict[int, int | None] = {}
        """The start time of each killed descendant, by its ID."""
        self._exit_deadline: float = math.inf

    def __enter__(self) -> Process:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is KeyboardInterrupt:  # The program has had Ctrl-C too, and may be cleaning up.
                with suppress(subprocess.TimeoutExpired):
                    self._child.wait(_INTERRUPT_SECONDS)
            self.kill()
            while self.is_dying():
                time.sleep(KILL_POLL_SECONDS)
        finally:
            self.close()

    def wait(self) -> Result:
        """Return the result once the program has exited. Raise :class:`CommandTimeout`."""
        while (result := self.poll()) is None:
            self._sleep()
        return result

    def lines(self) -> Iterator[str]:
        """Yield the lines of the output as they arrive, without keeping them. Raise :class:`CommandTimeout`."""
        while True:
            has_ended = self.poll() is not None
            if size := len(self._stdout) if has_ended else self._stdout.rfind(b"\n") + 1:
                text = decode_output(bytes(self._stdout[:size]))
                del self._stdout[:size]
                yield from text.removesuffix("\n").split("\n")
            if has_ended:
                return
            self._sleep()

    def poll(self) -> Result | None:
        """Serve the pipes without blocking, and return the result if it is complete. Raise :class:`CommandTimeout`."""
        now, status = time.monotonic(), self._child.poll()  # First, so that the pipes have all that it has written.
        for key, _ in self._pipes.select(0) if self._pipes.get_map() else ():
            self._last_event = now
            self._transfer(*key.data)
        if status is None:
            self._check_deadline(now)
            return None
        self._read_until = min(self._read_until, now + LATE_OUTPUT_SECONDS)
        if self._pipes.get_map() and now < self._read_until:
            return None
        return Result(self._argv, status, bytes(self._stdout), bytes(self._stderr))

    @property
    def pid(self) -> int:
        return self._child.pid

    @property
    def pause(self) -> float:
        """The longest wait for the pipes before the next :meth:`poll`. An exit usually follows their last event."""
        now = time.monotonic()
        end = self._deadline if self._child.returncode is None else self._read_until
        return max(_MIN_PAUSE_SECONDS, min((now - self._last_event) / 2, end - now, _MAX_PAUSE_SECONDS))

    def fileno(self) -> int:
        """Return a descriptor that is readable when a pipe is ready. Windows has none."""
        return self._pipes.fileno()

    def kill(self) -> None:
        """Kill the program and its descendants without waiting for them, unless it has exited."""
        if self._child.poll() is not None or self._exit_deadline < math.inf:
            return
        self._exit_deadline = time.monotonic() + KILL_TIMEOUT_SECONDS
        if sys.platform == "win32":
            self._child.kill()
            return
        child, *descendants = procfs.process_tree(self._child.pid)
        self._killed = {pid: procfs.started_at(pid) for pid in descendants}
        for pid in (-child if self._options.get("new_session") else child, *descendants):
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)

    def is_dying(self) -> bool:
        """After :meth:`kill`, return whether a process has not exited yet and still has time to."""
        return bool(self._survivors()) and time.monotonic() < self._exit_deadline

    def close(self) -> None:
        """Close the pipes without blocking. A program that still runs is killed and abandoned."""
        self.kill()
        if self._survivors():
            _abandoned.add(self)
            threading.Thread(target=self._child.wait, daemon=True).start()  # This avoids a zombie process.
        self._pipes.close()
        for pipe in filter(None, (self._child.stdin, self._child.stdout, self._child.stderr)):
            pipe.close()

    def _survivors(self) -> list[int]:
        descendants = [pid for pid, start in self._killed.items() if start and procfs.started_at(pid) == start]
        return [self._child.pid, *descendants] if self._child.poll() is None else descendants

    def _sleep(self) -> None:
        if self._pipes.get_map():
            self._pipes.select(self.pause)
        else:
            with suppress(subprocess.TimeoutExpired):
                self._child.wait(self.pause)

    def _transfer(self, pipe: IO[bytes], buffer: bytearray) -> None:
        if buffer is self._stdin:
            try:
                del buffer[: pipe.write(buffer) or 0]
            except BrokenPipeError:
                buffer.clear()
            is_open = bool(buffer)
        else:
            data = os.read(pipe.fileno(), _MAX_PIPE_BYTES)
            buffer += data[: self._options.get("max_output_bytes", sys.maxsize) - len(buffer)]
            is_open = bool(data)
        if not is_open:
            self._pipes.unregister(pipe)
            pipe.close()

    def _check_deadline(self, now: float) -> None:
        is_idle_timeout = isinstance(self._timeout, IdleTimeout)
        if is_idle_timeout and now >= min(self._last_sample + self._timeout / 10, self._deadline):
            activity = {pid: procfs.activity(pid) for pid in procfs.process_tree(self._child.pid)}
            if activity != self._activity:
                self._deadline = now + self._timeout
            self._last_sample, self._activity = now, activity
        if now < self._deadline:
            return
        name, seconds = _describe(self._argv), self._timeout
        raise CommandTimeout(
            msg("program.stalled", "'{command}' made no progress for {seconds:g} s", command=name, seconds=seconds)
            if is_idle_timeout
            else msg(
                "adoption.command_timeout", "'{command}' did not end in {seconds:g} s", command=name, seconds=seconds
            ),
            self._argv,
        )


def _spawn(argv: Argv, options: Options) -> subprocess.Popen[bytes]:
    output = subprocess.PIPE if options.get("capture", True) else None
    try:
        return subprocess.Popen(
            argv if "before_exec" in options else [*launcher.command_for(argv[0]), *argv[1:]],
            bufsize=0,
            stdin=subprocess.PIPE if options.get("stdin") else subprocess.DEVNULL,
            stdout=output or (sys.stderr if options.get("merge_stderr") else None),
            stderr=subprocess.STDOUT if options.get("merge_stderr") else output,
            env=options["environment"] if "environment" in options else untranslated_environment(),
            cwd=options.get("cwd"),
            start_new_session=options.get("new_session", False),
            preexec_fn=options.get("before_exec"),
        )
    except FileNotFoundError as error:
        message = msg("new_service.command_missing", "{command} is not installed on this machine", command=argv[0])
        raise ProgramMissing(message, argv, error) from None
    except OSError as error:
        message = msg(
            "adoption.command_not_run", "cannot run '{command}': {cause}", command=argv[0], cause=error.strerror
        )
        raise CommandError(message, argv, error) from None


def _describe(argv: Argv) -> str:
    """Name a command by its leading plain words. Options, SQL and connection strings are long and may hold secrets."""
    words = [decode_output(os.fsencode(word)) for word in argv]
    if os.path.basename(words[0]) in ("setpriv", "runuser") and "--" in words[:-1]:
        words = words[words.index("--") + 1 :]
    operands = takewhile(
        _PLAIN_WORD.fullmatch, (word for word in words[1:] if word not in ("--", "--no-ask-password", "--now"))
    )
    return " ".join([words[0], *operands])[:120]
