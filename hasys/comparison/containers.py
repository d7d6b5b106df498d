"""Compare what the containers of a Compose project need. The project's unit reports it while it runs."""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from hasys.comparison.machine import Machine, is_below
from hasys.model.compose import UNIT_PREFIX, ProjectReport, report_file_of
from hasys.util import dataclass_json, docker
from hasys.util.files import read_or_empty

_TIMEOUT_SECONDS = 10.0


def read_reports(machine: Machine, units: Iterable[str]) -> Iterator[ProjectReport]:
    for unit in units:
        if unit.startswith(UNIT_PREFIX) and (content := machine.observe(_read, report_file_of(unit))):
            yield dataclass_json.decode(ProjectReport, content)


def _read(path: str) -> bytes:
    return read_or_empty(Path(path))


def describe_defects(report: ProjectReport, covered: Collection[str], node: str) -> dict[str, dict[str, str]]:
    """Return the attributes of each key that only the Active has. The ``covered`` paths are replicated or ignored."""
    return {
        **{f"data:{path}": {"written": node} for path in report.data_paths if not is_below(path, *covered)},
        **{f"layer:{name}": {"value": "written"} for name in report.layer_paths},
        **({f"compose:{report.invalid_file}": {"value": "invalid"}} if report.invalid_file else {}),
    }


def describe_image(name: str) -> dict[str, str]:
    """Return the attributes of an image, or none if Docker cannot provide it."""
    with suppress(OSError):
        if image := docker.find_image(name, _TIMEOUT_SECONDS):
            # An older leader ignores 'portable' here, whereas it would take a new attribute for a difference.
            return {"value": image["Id"].removeprefix("sha256:")[:12], "portable": docker.digest_content(image)[:32]}
    return {}


def read_docker_setting(name: str) -> str | None:
    with suppress(OSError, KeyError):
        field = DOCKER_SETTINGS[name]
        return docker.run("info", f"--format={{{{.{field}}}}}", timeout=_TIMEOUT_SECONDS).stdout.strip() or None
    return None


DOCKER_SETTINGS = {"data-root": "DockerRootDir", "cgroup-driver": "CgroupDriver"}
"""The settings without which a project would not find its volumes, or could not be fenced."""
