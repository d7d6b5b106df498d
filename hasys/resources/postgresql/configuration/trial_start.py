"""Find the errors in a configuration that PostgreSQL reports only when it starts. Every function blocks.

A postmaster checks combinations of settings, loads its libraries and sets up TLS before it touches any data. The trial
runs one on a scratch directory that has only the control file. It opens no socket and exits by itself.
"""

import os
import re
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.linux import procfs, selinux
from hasys.model.coded_messages import msg, program_output
from hasys.resources.postgresql.atomic_file_io import make_runtime_directory, owner_ids
from hasys.resources.postgresql.configuration.syntax import is_true, join_lines, last_values
from hasys.resources.postgresql.environment_file import read_variables, with_variables
from hasys.resources.postgresql.local_instance_discovery import SETTING_TIMEOUT_SECONDS, PostgresCluster, setpriv_prefix
from hasys.resources.postgresql.settings import DEFAULT_WAL_SENDERS, TLS_FILES, ManagedConfig
from hasys.util import commands
from hasys.util.files import path_exists

MEMORY_SIZE_VERSION = 15
"""The first version that can print the size of its shared memory instead of allocating it."""
_OVERRIDES = {
    "listen_addresses": "",
    "unix_socket_directories": "",
    "lc_messages": "C",
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_min_messages": "fatal",
    "log_error_verbosity": "terse",
    "wal_level": "logical",  # hasys replaces a value that is too low.
    "max_wal_senders": str(DEFAULT_WAL_SENDERS),
}
_LITTLE_MEMORY = {
    "shared_buffers": "1MB",
    "wal_buffers": "64kB",
    "huge_pages": "off",
    "max_locks_per_transaction": "10",
    "max_pred_locks_per_transaction": "10",
}
"""The settings with which an older version takes no memory from the running server."""
_TLS_PATHS = {
    "ssl_cert_file": "server.crt",
    "ssl_key_file": "server.key",
    **dict.fromkeys(("ssl_ca_file", "ssl_crl_file", "ssl_crl_dir", "ssl_dh_params_file"), ""),
}
"""The settings whose relative paths begin at the data directory, with their defaults."""
_ERROR = re.compile(r"(?:\bFATAL:  |^postgres: )(?!no socket created)(.*)", re.M)
_UNLOADABLE_LIBRARY = re.compile(r"could not load library|incompatible library")


@dataclass(frozen=True, slots=True)
class _Outcome:
    error: str
    shared_megabytes: int
    """The size of the shared memory, or 0 if it is unknown."""


def find_start_error(settings: ManagedConfig, lines: Sequence[str]) -> str:
    """Return why the server would not start with these valid lines, or "" if the trial shows no reason."""
    values = last_values(lines)
    try:
        outcome = _run(settings, lines)
        if outcome.error and values.get("shared_preload_libraries") and not _UNLOADABLE_LIBRARY.match(outcome.error):
            outcome = _run(settings, [*lines, "shared_preload_libraries = ''"])  # An extension may need the real data.
        if outcome.error:
            is_caused_by_lines = not _run(settings, ()).error
            return program_output(outcome.error) if is_caused_by_lines else ""
        shortage = find_memory_shortage(outcome.shared_megabytes, values, procfs.read_value("/proc/meminfo"))
        return shortage or _find_log_error(settings.cluster, values)
    except OSError:  # The node has no data yet, or cannot run a trial now. Neither may block a configuration.
        return ""


def _run(settings: ManagedConfig, lines: Sequence[str]) -> _Outcome:
    cluster, parent = settings.cluster, settings.runtime_file.parent
    make_runtime_directory(parent)
    with tempfile.TemporaryDirectory(prefix="trial-", dir=parent) as name:
        directory = Path(name)
        selinux.set_type(directory, "postgresql_db_t")
        for subdirectory in ("global", "pg_dynshmem", "pg_notify"):
            (directory / subdirectory).mkdir()
        (directory / "PG_VERSION").write_text(f"{cluster.version}\n")
        (directory / "postgresql.conf").write_text(join_lines(lines), "utf-8", "surrogateescape")
        options = {**_OVERRIDES, **_tls_options(cluster, last_values(lines), directory), "data_directory": name}
        for path in (*directory.iterdir(), directory) if os.geteuid() == 0 else ():
            os.chown(path, *owner_ids(cluster.user))
        # Root must not copy a file that the server's user can replace with a link.
        if _run_as_user(cluster, "cp", f"{cluster.data}/global/pg_control", f"{directory}/global").status:
            raise FileNotFoundError(cluster.data / "global/pg_control")
        argv = [cluster.program("postgres"), "-D", name]
        if cluster.version >= MEMORY_SIZE_VERSION:
            argv += ["-C", "shared_memory_size"]
        else:
            options |= _LITTLE_MEMORY
        argv += [f"--{key}={value}" for key, value in options.items()]
        argv, environment = with_variables(argv, read_variables(cluster))  # A library may need LD_LIBRARY_PATH.
        result = _run_as_user(cluster, *argv, **environment)
    error, size = _ERROR.search(result.stderr) if result.status else None, result.stdout.strip()
    return _Outcome(error[1] if error else "", int(size) if size.isdecimal() else 0)


def _run_as_user(cluster: PostgresCluster, *argv: str, **variables: str) -> commands.Result:
    command, environment = [*setpriv_prefix(cluster.user), *argv], {**commands.MINIMAL_ENVIRONMENT, **variables}
    return commands.run(command, timeout=SETTING_TIMEOUT_SECONDS, check=False, environment=environment, cwd="/")


def _tls_options(cluster: PostgresCluster, values: Mapping[str, str], directory: Path) -> dict[str, str]:
    """Return the TLS settings of a trial. TLS is on whatever the user has set, because replication uses it."""
    paths = {name: cluster.data / path for name, default in _TLS_PATHS.items() if (path := values.get(name, default))}
    # The user's command may ask a person for the passphrase.
    if not is_true(values.get("ssl", "")) or values.get("ssl_passphrase_command"):
        certificate, key = (cluster.config.with_name(name) for name in TLS_FILES)
        if not (path_exists(certificate) and path_exists(key)):
            certificate = key = directory / "trial.pem"
            text = commands.run([sys.executable, "-m", "hasys.resources.postgresql.certificate"], timeout=30).stdout
            key.touch(0o600)
            key.write_text(text)
        paths |= {"ssl_cert_file": certificate, "ssl_key_file": key}
    return {"ssl": "on", **{name: str(path) for name, path in paths.items()}}


def find_memory_shortage(megabytes: int, values: Mapping[str, str], meminfo: str) -> str:
    """Return why a machine with this /proc/meminfo cannot provide so much shared memory, or ""."""
    sizes = {name: int(size) >> 10 for name, size in re.findall(r"^(\w+):\s+(\d+) kB", meminfo, re.M)}
    if megabytes > (total := sizes.get("MemTotal", megabytes) + sizes.get("SwapTotal", 0)):
        return msg(
            "postgresql_config.memory_too_small",
            "PostgreSQL would need {required} MB of shared memory, but this server has {available} MB; lower "
            "shared_buffers or max_connections",
            required=megabytes,
            available=total,
        )
    has_fixed_pool = procfs.read_value("/proc/sys/vm/nr_overcommit_hugepages") in ("", "0")
    if is_true(values.get("huge_pages", "")) and has_fixed_pool and sizes.get("Hugetlb", 0) < max(megabytes, 1):
        return msg(
            "postgresql_config.huge_pages_missing",
            "huge_pages is on, but the {available} MB of huge pages on this server are not enough; raise "
            "vm.nr_hugepages, or set huge_pages to try",
            available=sizes.get("Hugetlb", 0),
        )
    return ""


def _find_log_error(cluster: PostgresCluster, values: Mapping[str, str]) -> str:
    if not is_true(values.get("logging_collector", "")):
        return ""
    directory = cluster.data / values.get("log_directory", "log")
    existing = directory if path_exists(directory) else directory.parent  # PostgreSQL creates only the last level.
    if not _run_as_user(cluster, "test", "-w", f"{existing}/").status:
        return ""
    return msg(
        "postgresql_config.log_directory_unwritable",
        "log_directory names {path}, to which {user} cannot write",
        path=directory,
        user=cluster.user,
    )
