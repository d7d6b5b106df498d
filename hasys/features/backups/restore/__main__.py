"""The helper process of a restore. It reads a ``Call`` or a ``WholeCopyRequest``, and writes a ``Reply``."""

import os
import resource
import signal
import sys
from contextlib import ExitStack, suppress
from functools import lru_cache
from pathlib import Path
from typing import get_type_hints

from hasys.directories.clone.location import DIRECTORY_FLAGS, run_uncovered
from hasys.directories.storage.whole_copy import WholeCopyRequest
from hasys.features.backups.restore.records import STATE_DIR, Call, Layout, Reply
from hasys.features.backups.restore.workspace import Workspace
from hasys.linux.namespaces import set_parent_death_signal
from hasys.model.coded_messages import concat
from hasys.model.data_restore import Source
from hasys.model.errors import HasysError
from hasys.model.output_decoding import decode_output
from hasys.util import dataclass_json
from hasys.util.files import lock_directory, replace_file


def _open_uncovered(path: str) -> int:
    return run_uncovered(path, lambda: os.open(path, DIRECTORY_FLAGS))


def execute(call: Call) -> object:
    layout = call.layout

    @lru_cache(1)
    def report(percent: int) -> None:
        with suppress(OSError):
            if layout.progress_file:
                replace_file(Path(layout.progress_file), str(percent).encode(), durable=False)

    with ExitStack() as stack:
        Path(layout.state_dir).mkdir(mode=0o700, parents=True, exist_ok=True)
        if call.method != Workspace.watch_disks.__name__:  # A killed predecessor may still be in a system call.
            stack.enter_context(lock_directory(Path(layout.state_dir)))
        underlying = {item.path: f"/proc/self/fd/{_open_uncovered(item.path)}" for item in layout.directories}
        method = getattr(Workspace(layout, underlying, report), call.method)
        arguments = zip(get_type_hints(method).values(), call.arguments, strict=False)
        return method(*(dataclass_json.decode(hint, text.encode()) for hint, text in arguments))


def _read_call() -> Call:
    request: Call | WholeCopyRequest = dataclass_json.decode(Call | WholeCopyRequest, sys.stdin.buffer.read())
    if isinstance(request, Call):
        return request
    state_dir, index = f"{request.data_dir}/{STATE_DIR}/{request.group}", f"{request.data_dir}/quarantine"
    source = dataclass_json.encode(Source(node=request.node, copy=request.name)).decode()
    layout = Layout(request.group, request.directories, state_dir, index, "")
    return Call(layout, Workspace.keep_diverged.__name__, (source,), request.parent)


def main() -> None:
    set_parent_death_signal(signal.SIGKILL)
    call = _read_call()
    if os.getppid() != call.parent:
        sys.exit(1)
    os.nice(max(0, -os.nice(0)))
    Path("/proc/self/oom_score_adj").write_text("1000")
    # Each level of a tree takes two descriptors and two frames.
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    sys.setrecursionlimit(20_000)
    try:
        reply = Reply(dataclass_json.encode(execute(call)).decode())
    except HasysError as error:
        reply = Reply(error=str(error))
    except OSError as error:
        name = decode_output(os.fsencode(error.filename))[-500:] if isinstance(error.filename, str) else ""
        reply = Reply(error=concat(name, ": ", error.strerror) if name else str(error))
    if reply.error and call.method == Workspace.keep_diverged.__name__:  # The worker reads only the exit status.
        sys.exit(reply.error)
    sys.stdout.buffer.write(dataclass_json.encode(reply))


if __name__ == "__main__":
    main()
