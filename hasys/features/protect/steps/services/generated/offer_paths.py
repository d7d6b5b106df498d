"""Select the paths of a program or a Compose project that has no unit yet."""

import os
import pwd
import re
from collections.abc import Collection, Iterable, Iterator
from glob import escape, glob

from hasys.api.schema.string_formats import check_directory
from hasys.directories.storage.bypassing_writer_detection import find_openers, format_processes
from hasys.features.protect.steps.services import processes
from hasys.features.protect.steps.services.generated import program_unit, project_unit, start_lines
from hasys.features.protect.steps.services.generated.offers import Offer
from hasys.features.protect.steps.services.generated.running_programs import Program
from hasys.features.protect.steps.services.packages import PackageDatabase
from hasys.features.protect.steps.services.path_selection import PathEvidence, PathSelection, PathSelector, find_paths
from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.node.compose.containers import Container
from hasys.node.programs import show_unit


def examine(
    offer: Offer, packages: PackageDatabase, added: Collection[str], skipped: Collection[str]
) -> tuple[processes.ProcessFacts, PathSelection]:
    """Return the facts about the offer's processes on the host, and its paths."""
    facts = processes.inspect_processes(procfs.process_tree(offer.program.pid) if offer.program else ())
    evidence = _collect_evidence(offer.program, facts) if offer.program else PathEvidence(())
    selection = PathSelector(evidence, lambda path: bool(packages.owners([path])), lambda _: "").select(added, skipped)
    for path, is_writable in project_unit.list_paths(offer.containers).items() if offer.containers else ():
        if not os.path.isdir(path):
            selection.dependencies.add(path)
        elif is_writable or not check_directory(path):
            selection.data_directories.add(path)
    selection.settings += ((item.service, line) for item in offer.containers for line in _list_host_settings(item))
    # Each node keeps its own logins.
    selection.excluded |= {f"{user.pw_dir}/.ssh" for user in pwd.getpwall() if user.pw_dir in selection.directories}
    selection.simplify(skipped)
    return facts, selection


def check_openers(directories: Iterable[str], offered: Collection[Offer], units: Iterable[str]) -> Iterator[str]:
    """Yield an obstacle for each directory that stays in use after the offers and the units have stopped."""
    statuses = (*map(show_unit, units), *(status for offer in offered for status in (offer.status, *offer.replaced)))
    stopped = {pid for status in statuses for pid in processes.list_unit_processes(status)}
    scopes = [f"docker-{container.id}.scope" for offer in offered for container in offer.containers]

    def will_stop(pid: int) -> bool:
        membership = procfs.read_value(f"/proc/{pid}/cgroup")
        is_companion = procfs.read_value(f"/proc/{pid}/comm") in ("su", "sudo", "runuser", "tee", "logger")
        return pid in stopped or not membership or is_companion or any(scope in membership for scope in scopes)

    for path in directories:
        if users := [process for process in find_openers(path) if not will_stop(process.pid)]:
            yield msg(
                "group_change.path_in_use",
                "{path} is in use by {processes}, whose writes would not be replicated; stop that program or add its "
                "unit to the group, or leave the directory if it is a shell",
                path=path,
                processes=format_processes(users),
            )


def _list_host_settings(container: Container) -> Iterator[str]:
    """Yield the settings with which a container reaches services of the host, as a local program would have them."""
    gateways = (network["Gateway"] for network in container.details["NetworkSettings"]["Networks"].values())
    host = re.compile(
        rf"\b({'|'.join(map(re.escape, ('host.docker.internal', '172.17.0.1', *filter(None, gateways))))})\b"
    )
    variables = container.details["Config"]["Env"] or ()
    if container.details["HostConfig"]["NetworkMode"] == "host" or any(map(host.search, variables)):
        yield from (host.sub("localhost", text) for text in variables)
    for source in (mount["Source"] for mount in container.mounts):
        if source.startswith(("/run/", "/var/run/")):
            yield from (source, *glob(f"{escape(source)}/*", include_hidden=True))


def _collect_evidence(program: Program, facts: processes.ProcessFacts) -> PathEvidence:
    """Return the paths of a program, without those that it has only inherited from the shell that started it."""
    outputs = {os.path.realpath(f"/proc/{program.pid}/fd/{number}") for number in (1, 2)}
    named = [
        os.path.join(program.directory, word.rpartition("=")[2]) for word in program.argv[1:] if word[-1:] not in "="
    ]
    word = start_lines.identifying_word(program.argv)
    script = os.path.join(program.directory, word)
    homes = {user.pw_dir for user in pwd.getpwall() if user.pw_dir.startswith(("/home/", "/root"))}
    is_own_script = os.path.isfile(script) and os.path.basename(os.path.dirname(script)) not in ("bin", "sbin")
    settings = (
        value
        for name, value in program_unit.select_environment(program).items()
        if not re.fullmatch(r"\w*PATH|HOME|SHELL|JAVA_HOME|JRE_HOME|LESS\w+|(XDG|NVM|PYENV|CONDA)_\w+", name)
    )
    return PathEvidence(
        names=(),
        used=[
            *(facts.written_files - outputs),
            *({program.directory, *facts.working_directories} - homes),
            *([os.path.dirname(script)] if is_own_script else []),
        ],
        declared=[
            *filter(os.path.exists, named),
            *(path for text in (*facts.arguments, *settings) for path in find_paths(text) if path not in homes),
        ],
    )
