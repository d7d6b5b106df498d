"""The systemd services of the web manager and the notifier."""

import os
import shlex
import stat
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

import hasys
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import MANAGER_UNIT, SETTINGS_FILE
from hasys.node.installation import unit_files
from hasys.util import systemd
from hasys.util.installation import lasting_python
from hasys.util.systemd import UNIT_DIR
from hasys.workflows.progress import ProgressCallback

NOTIFIER_DIR = Path("/var/lib/hasys-notifier")
_LIBRARIES = ("starlette", "uvicorn", "websockets", "sqlalchemy", "alembic", "argon2")
_PRIVATE_TMP_DIRS = (Path("/tmp"), Path("/var/tmp"))  # noqa: S108  # Only compared.
"""The directories that systemd replaces by empty ones for every dynamic user."""
_HOME_DIRS = (Path("/root"), Path("/home"))


@dataclass(frozen=True, slots=True)
class SandboxedService:
    """A systemd service that runs as a user of its own and can write only to /var/lib/NAME."""

    name: str
    description: str

    @property
    def unit(self) -> str:
        return f"{self.name}.service"

    def render_unit(self, arguments: list[str], certificate: tuple[Path, Path] | None = None) -> str:
        """Return the unit that runs hasys with these arguments."""
        command = [lasting_python(), "-P", "-m", "hasys", *arguments]
        credentials, tls_options = "", ""
        if certificate is not None:  # The service user cannot read root's files, so systemd passes them in.
            credentials = f"LoadCredential=page.crt:{certificate[0]}\nLoadCredential=page.key:{certificate[1]}\n"
            tls_options = " --certificate ${CREDENTIALS_DIRECTORY}/page.crt --key ${CREDENTIALS_DIRECTORY}/page.key"
        text = f"""\
[Unit]
Description=hasys {self.description}
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=notify
SyslogIdentifier={self.name}
ExecStart={shlex.join(command).replace("%", "%%")}{tls_options}
{credentials}Restart=always
RestartSec=1s
DynamicUser=yes
StateDirectory={self.name}
StateDirectoryMode=0700
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=read-only
PrivateTmp=yes
{render_mounts(list_program_directories())}PrivateDevices=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectControlGroups=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
MemoryMax=1G

[Install]
WantedBy=multi-user.target
"""
        return unit_files.with_checksum_header(self.unit, text)

    def start(self, text: str, on_progress: ProgressCallback, on_warning: ProgressCallback) -> None:
        """Write the unit, enable it and start it. A running service is restarted."""
        self._check_not_protected()
        if not os.access(UNIT_DIR, os.W_OK):
            raise Refused(
                msg(
                    "install.root_required", "cannot write to {directory}; run this command as root", directory=UNIT_DIR
                )
            )
        if "\nLoadCredential=" in text and not systemd.knows_setting("LoadCredential"):
            raise Refused(
                msg(
                    "install.no_load_credential",
                    "this systemd cannot pass a certificate to a service (LoadCredential=); omit --certificate and "
                    "--key, or run the web manager on a machine with systemd 247 or later",
                )
            )
        unit_files.write_units({self.unit: text}, UNIT_DIR, Path("/etc/hasys"), on_warning)
        was_running = systemd.is_active(self.unit)
        try:
            systemd.enable_and_start(self.unit)
        except Refused as error:
            if cause := describe_unreadable_program(list_program_directories()):
                raise Refused(concat(error, "\n", cause)) from None
            raise
        if was_running:  # Even with an unchanged unit, because systemd reads the certificate files only at a start.
            systemd.restart(self.unit)
        on_progress(
            msg("install.service_started", t"{self.unit} is running; view its log with: journalctl -u {self.unit}")
        )

    def remove(self, on_progress: ProgressCallback) -> None:
        """Stop the service and remove its unit."""
        self._check_not_protected()
        file = UNIT_DIR / self.unit
        if not file.exists():
            on_progress(
                msg("install.service_not_found", "{unit} not found in {directory}", unit=self.unit, directory=UNIT_DIR)
            )
            return
        if not os.access(UNIT_DIR, os.W_OK):
            raise Refused(
                msg(
                    "install.root_required", "cannot write to {directory}; run this command as root", directory=UNIT_DIR
                )
            )
        if systemd.is_running():
            systemd.stop_and_disable(self.unit, [self.unit], systemd.TIMEOUT_SECONDS)
        file.unlink()
        if systemd.is_running():
            systemd.reload()
        on_progress(
            msg("install.service_removed", t"stopped and removed {self.unit}; its data remains in /var/lib/{self.name}")
        )

    def _check_not_protected(self) -> None:
        if self.unit == MANAGER_UNIT and Path(SETTINGS_FILE).exists():
            raise Refused(
                msg(
                    "manager_protection.in_group",
                    "the web manager is protected, so its group controls this service; run 'hasys manager unprotect' "
                    "first",
                )
            )


def list_program_directories() -> list[Path]:
    """Return the directories with the Python and the packages that a service runs, by their given and real paths."""
    given = [Path(sys.prefix), Path(sys.base_prefix), Path(hasys.__file__).parent]
    paths = {*given, *(path.resolve() for path in given)}
    return sorted(path for path in paths if paths.isdisjoint(path.parents))


def _is_closed(directory: Path) -> bool:
    return directory.exists() and not directory.stat().st_mode & stat.S_IXOTH


def render_mounts(directories: Iterable[Path]) -> str:
    """Return the settings that show a service the directories that are in /tmp, or below one that it cannot enter.

    The service sees nothing else of such a parent, because an empty file system takes its place.
    """
    lines = []
    for directory in directories:
        if not any(map(directory.is_relative_to, _PRIVATE_TMP_DIRS)):
            if (closed := next(filter(_is_closed, reversed(directory.parents)), None)) is None:
                continue
            is_home = any(map(closed.is_relative_to, _HOME_DIRS))
            lines.append("ProtectHome=tmpfs" if is_home else f'TemporaryFileSystem="{closed}:ro"')
        lines.append(f'BindReadOnlyPaths="{directory}"')
    return "".join(f"{line}\n".replace("%", "%%") for line in dict.fromkeys(lines))


def describe_unreadable_program(directories: Iterable[Path]) -> str:
    """Return the likely cause of a failed start if other users cannot enter one of the directories, or else ""."""
    if (closed := next(filter(_is_closed, directories), None)) is None:
        return ""
    return msg(
        "install.program_unreadable",
        "the service runs as a user of its own, who cannot read hasys in {directory}; run: chmod -R o+rX {path}",
        directory=closed,
        path=shell_word(str(closed)),
    )


NOTIFIER_SERVICE = SandboxedService(NOTIFIER_DIR.name, "notifier: sends alerts while the web manager cannot")


def render_notifier_unit() -> str:
    return NOTIFIER_SERVICE.render_unit(["manager", "notifier", "run", "--data", str(NOTIFIER_DIR)])


def describe_missing_libraries() -> str:
    """Return how to install the libraries of the manager and the notifier, or "" if this machine has them."""
    if all(map(find_spec, _LIBRARIES)):
        return ""
    return msg(
        "manager_protection.extra_missing",
        "the libraries of the web manager are not installed; run: {command}",
        command=f"{sys.executable} -m pip install 'hasys[manager]'",
    )


def describe_remaining_services() -> Iterator[str]:
    """Yield how to remove each service that would keep sending alerts after this machine's node is gone."""
    for unit, command in (
        (MANAGER_UNIT, "hasys manager install --remove"),
        (NOTIFIER_SERVICE.unit, "hasys manager notifier install --remove"),
    ):
        if (UNIT_DIR / unit).exists():
            yield msg(
                "install.service_remains", t"{unit} is still installed and sends alerts; to remove it, run: {command}"
            )
