"""The process that runs the ``quiesce`` commands of an Application.

It ends a freeze by itself, so that the program does not depend on the agent or on another node for that. It exits only
when ``thaw`` has succeeded. The agent may be of an earlier version, so the request and the lines are a wire format.
"""

import argparse
import json
import os
import socket
import time
from contextlib import suppress

from hasys.util import commands

DONE = b"."
"""The agent sends this when the clone is complete. If the connection ends instead, the clone is worthless."""
FIRST_RETRY_SECONDS, MAX_RETRY_SECONDS = 0.5, 15.0
MAX_OUTPUT_CHARS = 2000


def main() -> None:
    parser = argparse.ArgumentParser(prog="hasys.resources.application.quiesce_process")
    parser.add_argument("request")
    request = json.loads(parser.parse_args().request)
    os.environ.pop("PYTHONPATH", None)  # It leads to hasys, and is not meant for the commands.
    thaw, timeout, delay = request["thaw"], request["timeout"], FIRST_RETRY_SECONDS
    if request["socket"] and _hold(request["socket"], request["freeze"], thaw, timeout, request["limit"]):
        return
    while _run(thaw, timeout)["code"] != 0:
        time.sleep(delay)
        delay = min(2 * delay, MAX_RETRY_SECONDS)


def _hold(path: str, freeze: list[str], thaw: list[str], timeout: float, limit: float) -> bool:
    """Freeze the program, and send the agent the result of each command. Return whether it has been thawed."""
    with socket.socket(socket.AF_UNIX) as agent:
        agent.settimeout(limit)
        if agent.connect_ex(path):
            return False
        _send(agent, frozen := _run(freeze, timeout))
        if frozen["code"] != 0:
            return False
        is_done = False
        with suppress(OSError):
            is_done = agent.recv(1) == DONE
        thawed = _run(thaw, timeout, HASYS_FROZEN="1")
        _send(agent, {**thawed, "in_time": is_done})
        return thawed["code"] == 0


def _send(agent: socket.socket, result: dict[str, object]) -> None:
    with suppress(OSError):
        agent.sendall(json.dumps(result).encode() + b"\n")


def _run(argv: list[str], timeout: float, **variables: str) -> dict[str, object]:
    """Return the exit status, which is None after a timeout, and the end of the output."""
    environment = {**os.environ, **variables}
    try:
        result = commands.run(argv, timeout=timeout, check=False, environment=environment, merge_stderr=True)
    except commands.CommandTimeout:
        return {"code": None, "output": ""}
    except OSError as error:
        return {"code": 127 if isinstance(error, FileNotFoundError) else 126, "output": str(error)}
    return {"code": result.status, "output": result.stdout[-MAX_OUTPUT_CHARS:]}


if __name__ == "__main__":
    main()
