"""Decide whether a scheduled job belongs to an application."""

import json
import os
import re
import socket
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase

from hasys.comparison.job_inventory import LocalJob
from hasys.comparison.job_usage import JobUsage, find_usage
from hasys.comparison.machine import Machine, is_below
from hasys.comparison.packages import PackageDatabase
from hasys.comparison.units import read_unit
from hasys.model.coded_messages import msg
from hasys.model.compose import unit_of
from hasys.model.scheduled_jobs import PERIODIC_DIRS, JobScope, is_file_in

_CLIENTS = {
    "mariadb|mysql": r"(auto)?mysql(dump|check|admin|pump|backup|import)?|mariadb(-[a-z]+)?|(maria|xtra)backup|"
    r"mydumper|mysqli|pymysql|MySQLdb",
    "postgres": r"psql|pg_(dump|dumpall|basebackup|restore|backupcluster|connect)|(vacuum|reindex|cluster)db|psycopg2?",
    "redis|valkey": r"(redis|valkey)-cli",
    "mongo": r"mongo(sh|dump|export)?",
    "firebird": r"gbak|nbackup|isql-fb",
    "slapd": r"slapcat",
    "dovecot": r"doveadm",
}
"""For the names of a server's units, the programs and libraries that connect to it without naming a path."""
_REMOTE_HOST = re.compile(r"\s(?:-h\s*|--host[= ])[\"']?(?!localhost|127\.)(\w[\w.-]*)")
_IMPLIED_PATHS = {
    "certbot": "/etc/letsencrypt",
    "certbot-auto": "/etc/letsencrypt",
    "letsencrypt": "/etc/letsencrypt",
    "dehydrated": "/var/lib/dehydrated",
    "sessionclean": "/var/lib/php/sessions",
}
"""The directories that programs change without naming them."""
_WEB_SERVER = re.compile("nginx|apache|httpd|caddy")
_URL = re.compile(r"\b(?:curl|wget|lynx)\b(?:.*?\bhttp(s?)://(?:[^\s/@]+@)?([\w.-]+)(?::(\d{1,5}))?([^\s'\"]*)|.*)")
"""Without a URL, it matches the rest of the line, which is then not searched again."""
_DISPATCHER = re.compile(r"^(?>.*?run-parts\b).*/etc/cron\.(hourly|daily|weekly|monthly|yearly)\b|\brun-crons\b")
_HASYS_COMMAND = re.compile(r"(?<![\w.-])hasys[ \t]+[a-z-]")
_CONTAINERS_DIR = "/var/lib/docker/containers"
_SYSTEM_DIRECTORY = re.compile(
    r"/(|etc(/default)?|home|opt|root|mnt|usr(/local|/share|/lib)?|var(/lib|/log|/spool|/cache)?)(/\*.*)?"
)
_SHARED_USERS = ("root", "nobody", "daemon")


def package_of(packages: PackageDatabase, job: LocalJob) -> str:
    """Return the package that defines a job. The lines of /etc/crontab are the administrator's."""
    return "" if job.source == "/etc/crontab" else packages.owner_of(job.file if job.units else job.source)


def is_dispatcher(job: LocalJob) -> bool:
    """Return whether a job runs the machine's other jobs, so that it can never belong to a group."""
    is_tool = os.path.basename(job.source).removesuffix(".timer") in ("logrotate", "anacron", "0anacron")
    return is_tool or (job.line is not None and _DISPATCHER.search(job.text) is not None)


def find_relation(machine: Machine, packages: PackageDatabase, job: LocalJob, scope: JobScope) -> str:
    """Return why a job belongs to the application, or "" if it does not."""
    package = package_of(packages, job)
    if is_dispatcher(job) or (package and packages.packages[package].is_base) or set(job.units) & set(scope.units):
        return ""
    if job.is_rotation:
        return _relate_rotation(machine, job, scope, is_packaged=bool(package))
    usage = find_usage(machine, packages, job)
    if package and not job.units and "/run/systemd/system" in (job.text if job.line else machine.read_text(job.file)):
        return ""  # The package's timer does the work.
    if usage.findall(_HASYS_COMMAND):
        return ""  # The job knows about the cluster.
    if package and _is_housekeeping(job, usage, scope):
        return ""
    if package in scope.packages:
        return msg("jobs.reason_package", t"comes with {package}")
    if job.user in scope.users and job.user not in _SHARED_USERS:
        return msg("jobs.reason_user", t"runs as {job.user}")
    used = (
        _find_unit(machine, job, usage, scope)
        or _find_path(usage, scope, is_packaged=bool(package))
        or _find_client(usage, scope, is_packaged=bool(package))
        or ("" if package else _find_program(machine, packages, usage, scope) or _find_request(usage, scope))
    )
    return _uses(used)


def _uses(name: str) -> str:
    return msg("jobs.reason_uses", t"uses {name}") if name else ""


def _relate_rotation(machine: Machine, job: LocalJob, scope: JobScope, *, is_packaged: bool) -> str:
    # A script in a block may contain braces, so a closing one that begins its line takes precedence.
    text = re.sub(r"(?ms)\{.*?^[ \t]*\}|(\{.*)", r" \1", re.sub(r"(?m)^[ \t]*#.*", "", job.text))
    for pattern in re.findall(r"/[^\s\"']{1,4095}", re.sub(r"\{[^}]*\}?", " ", text)):
        # A package also lists the places where its logs could be.
        if (
            not is_packaged
            or is_below(pattern, "/var/log")
            or any(machine.locate(path).is_file for path in machine.expand(pattern))
        ):
            for directory in scope.directories:
                path = machine.locate(pattern).path
                if is_below(path, directory) or (not is_packaged and _overlaps(path, directory)):
                    return _uses(directory)
    return ""


def _is_housekeeping(job: LocalJob, usage: JobUsage, scope: JobScope) -> bool:
    """Return whether a periodic script only tidies the logs and caches that each node has for itself."""
    data = [path for path in usage.paths if is_below(path, "/var", "/srv")]
    is_local = all(is_below(path, "/var/log", "/var/cache") and not is_below(path, *scope.directories) for path in data)
    return is_file_in(job.name, *PERIODIC_DIRS) and bool(data) and is_local and not _find_user(usage, scope)


def _find_unit(machine: Machine, job: LocalJob, usage: JobUsage, scope: JobScope) -> str:
    relations = ("Requires", "Requisite", "BindsTo", "Wants", "PartOf")
    words = {word for name in job.units for word in read_unit(machine, name).words(*relations)}
    for arguments in usage.findall(re.compile(r"(?:\b(?:systemctl|service|invoke-rc\.d)\s|/etc/init\.d/)([^;|&\n]*)")):
        words.update(f"{word.removesuffix('.service')}.service" for word in re.findall(r"\w[\w@.-]*", arguments))
    files = {file for word in words for file in read_unit(machine, word).files[:1] if "@" not in file}  # Aliases
    for unit in scope.units:
        if words & {unit, re.sub(r"@.{0,255}\.", ".", unit)} or files.intersection(read_unit(machine, unit).files[:1]):
            return unit
    return next((unit for unit in map(unit_of, _list_projects(machine, usage)) if unit in scope.units), "")


def _list_projects(machine: Machine, usage: JobUsage) -> Iterator[str]:
    """Yield the Compose projects that a job may name, directly or through one of their containers."""
    words = re.findall(r"\w[\w.-]{0,255}", " ".join(usage.findall(re.compile(r"\bdocker\b.*"))))
    yield from (word[: end.start()] for word in words for end in re.finditer("[-_]|$", word))
    for container in machine.list_directory(_CONTAINERS_DIR) if words else ():
        with suppress(ValueError, LookupError, TypeError):
            config = json.loads(machine.read_bytes(f"{_CONTAINERS_DIR}/{container}/config.v2.json"))
            if config["Name"].removeprefix("/") in words:
                yield config["Config"]["Labels"]["com.docker.compose.project"]


def _find_path(usage: JobUsage, scope: JobScope, *, is_packaged: bool) -> str:
    words = {*map(os.path.basename, usage.programs), *usage.findall(re.compile(r"(?m)^(?>.*?\bsnap\s).*\b(certbot)\."))}
    implied = [path for word, path in _IMPLIED_PATHS.items() if word in words]
    for directory in scope.directories:
        # The machine's own packages read other packages' configuration, and walk directories such as /home.
        is_telling = not is_packaged or (directory.count("/") > 1 and not is_below(directory, "/etc"))
        if any(is_below(path, directory) for path in (*implied, *(usage.paths if is_telling else ()))):
            return directory
        if not is_packaged and any(_overlaps(path, directory) for path in usage.paths):
            return directory
    return ""


def _overlaps(pattern: str, directory: str) -> bool:
    """Return whether a path with wildcards lies in a directory, or contains it as /var/www contains a site."""
    parts = zip(directory.split("/"), pattern.split("/"), strict=False)
    return not _SYSTEM_DIRECTORY.fullmatch(pattern) and all(fnmatchcase(name, part) for name, part in parts)


def _find_client(usage: JobUsage, scope: JobScope, *, is_packaged: bool) -> str:
    programs = "\n".join(sorted(usage.programs))
    for server, clients in _CLIENTS.items():
        if any(re.match(server, unit) for unit in scope.units):
            pattern = re.compile(rf"(?:(?<![\w./-])|(?<=bin/))({clients})(?![\w./-])([^;|&\n]*)")
            for name, *_, rest in pattern.findall(programs) if is_packaged else usage.findall(pattern):
                host = _REMOTE_HOST.search(rest)
                if host is None or _is_this_host(host[1]):
                    return str(name)
    return _find_user(usage, scope)


def _find_user(usage: JobUsage, scope: JobScope) -> str:
    words = " ".join(usage.findall(re.compile(r"\b(?:su|sudo|runuser)\s[^;|&\n]*"))).split()
    return next((user for user in scope.users if user in words and user not in _SHARED_USERS), "")


def _find_program(machine: Machine, packages: PackageDatabase, usage: JobUsage, scope: JobScope) -> str:
    """Return a script of the application's packages. Their binaries may be interpreters that any job uses."""
    for path in sorted(usage.programs | usage.files):
        real = machine.locate(path).path
        package = packages.owner_of(real)
        if (
            package in scope.packages
            and not packages.packages[package].is_base
            and machine.read_bytes(real, 4) != b"\x7fELF"
        ):
            return path
    return ""


def _find_request(usage: JobUsage, scope: JobScope) -> str:
    ports = {*scope.ports, *((80, 443) if any(map(_WEB_SERVER.search, scope.units)) else ())}
    for secure, host, port, path in usage.findall(_URL):
        # The public name of the site is unknown, but a page such as wp-cron.php is hardly that of another server.
        if host and int(port or (443 if secure else 80)) in ports and (_is_this_host(host) or "cron" in path):
            return f"http{secure}://{host}"
    return ""


def _is_this_host(host: str) -> bool:
    return host.startswith("127.") or host.partition(".")[0] in ("localhost", socket.gethostname().partition(".")[0])
