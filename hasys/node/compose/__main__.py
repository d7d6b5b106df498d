"""The main process of a Compose project's unit. Unit files name this module, so it keeps its name and its argument."""

import argparse
import logging
import signal
import sys
import time
from contextlib import suppress

from hasys.linux import sd_notify
from hasys.model.errors import HasysError
from hasys.node.compose import lifecycle
from hasys.node.compose import project as projects
from hasys.node.compose.containers import list_containers
from hasys.node.compose.supervisor import Supervisor

STEP_SECONDS = 0.5


def run(directory: str) -> None:
    """Run the project until this process is interrupted or the project fails."""
    notifier = sd_notify.Notifier.from_environment()
    project = projects.load(directory)
    try:
        lifecycle.install_slice(project.name)
        config = project.read_config()
        lifecycle.start(project, config)
        notifier.send(sd_notify.READY)
        supervisor = Supervisor(project, config, time.monotonic())
        while True:
            supervisor.step(time.monotonic())
            time.sleep(STEP_SECONDS)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        lifecycle.stop(list_containers(project.name))


def main() -> None:
    parser = argparse.ArgumentParser(description="Run a Docker Compose project that hasys protects.")
    parser.add_argument("directory")
    directory = parser.parse_args().directory
    logging.basicConfig(format="%(message)s")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with suppress(KeyboardInterrupt):
            run(directory)
    except (HasysError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
