"""The entry point of a clone process. See :class:`hasys.directories.clone.messages.CloneRequest`."""

import argparse
import resource
import select
import sqlite3
import sys
from pathlib import Path

from hasys.directories.clone.messages import CloneFailed, CloneRequest, send_to_agent
from hasys.directories.clone.passes import POLL_SECONDS, GroupCloner
from hasys.directories.clone.worker_link import DirectLink
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.util import dataclass_json


def main() -> None:
    parser = argparse.ArgumentParser(prog="hasys.directories.clone")
    parser.add_argument("request")
    request: CloneRequest = dataclass_json.decode(CloneRequest, parser.parse_args().request.encode())
    Path("/proc/self/oom_score_adj").write_text("1000")
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    links = {group: DirectLink(Path(request.run_dir), group) for group in request.groups}
    cloner = GroupCloner(request, links, lambda: _exit_when_dismissed(0))
    try:
        send_to_agent(cloner.run())
        while True:
            _exit_when_dismissed(POLL_SECONDS)
            cloner.check_wanted()
    except HasysError as error:
        send_to_agent(CloneFailed(str(error)))
    except (OSError, sqlite3.Error) as error:
        paths = ", ".join(path for paths in request.groups.values() for path in paths)
        text = msg("directory_clone.failed", "cannot clone {names}: {output}", names=paths, output=error)
        send_to_agent(CloneFailed(text))
    _exit_when_dismissed(None)  # The locks keep the clones whole until the agent has stopped their reader.


def _exit_when_dismissed(timeout: float | None) -> None:
    if select.select([sys.stdin], [], [], timeout)[0]:
        sys.exit()


if __name__ == "__main__":
    main()
