"""Create the empty PostgreSQL cluster that a clone replaces, with the settings that the servers do not share."""

import os
import pwd
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from pathlib import Path

from hasys.features.protect.steps.preparation.blueprint import Database
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql.local_instance_discovery import find_cluster, query_settings, setpriv_prefix
from hasys.util import commands

_DEBIAN_CLUSTERS = Path("/etc/postgresql")


def describe_database(name: str, files: FileSurvey) -> Database | None:
    """Return a cluster of this machine, and add its programs and its certificate to ``files``.

    Return None if its settings cannot be read, so that the rest of the group can still be prepared.
    """
    try:
        cluster = find_cluster(name)
        certificate = query_settings(cluster, ("ssl_cert_file", "ssl_key_file")) if cluster.ssl else {}
    except PermanentError, TemporaryError:
        return None
    settings = {"port": str(cluster.port)}
    paths = [path for path in certificate.values() if path.startswith("/") and "snakeoil" not in path]
    for path in paths:
        files.add_if_missing(path)
    if len(paths) == 2 and all(os.path.realpath(path) in files.entries for path in paths):
        settings |= {"ssl": "on", **certificate}
    if not name.startswith("/"):
        return Database(settings)
    files.add(cluster.program("initdb"), is_program=True)
    files.add_if_missing(os.path.dirname(name))
    # A separate configuration directory or a link to another disk needs decisions that only an administrator can make.
    is_plain = str(cluster.data) == name == os.path.realpath(name)
    return Database(settings, cluster.program("initdb") if is_plain else "", cluster.user)


def plan_database(
    name: str, database: Database, new_packages: Collection[str]
) -> Iterator[tuple[str, Callable[[], None]]]:
    """Yield the sentence and the action of each step. A server that is already installed keeps its settings."""
    creation = msg("preparation.database", t"create the empty PostgreSQL cluster {name}")
    if name.startswith("/"):
        if database.initdb and not any(Path(name).glob("*")):
            yield creation, partial(_initialize, Path(name), database)
        return
    if not (_DEBIAN_CLUSTERS / name / "postgresql.conf").exists():
        yield creation, partial(_create, name, database.settings)
    if f"postgresql-{name.partition('/')[0]}" in new_packages:  # The package creates the cluster 'main' itself.
        step = msg(
            "preparation.database_settings",
            "set {settings} in the PostgreSQL cluster {name}",
            settings=", ".join(f"{key}={value}" for key, value in database.settings.items()),
            name=name,
        )
        yield step, partial(_configure, name, database.settings)


def _create(name: str, settings: Mapping[str, str]) -> None:
    options = (f"--pgoption={key}={value}" for key, value in settings.items())
    _run("pg_createcluster", "--start-conf=manual", f"--port={settings['port']}", *options, *name.split("/"))


def _configure(name: str, settings: Mapping[str, str]) -> None:
    """A cluster outlasts the removal of its package, so its file may have the administrator's own values."""
    file = _DEBIAN_CLUSTERS / name / "postgresql.conf"
    _run(*setpriv_prefix(file.owner()), "cp", "--backup=numbered", "--preserve=mode", str(file), f"{file}.bak")
    for key, value in settings.items():
        _run("pg_conftool", *name.split("/"), "set", key, value)


def _initialize(directory: Path, database: Database) -> None:
    """Root changes only a directory that it has just created, because the parent may belong to the server's user."""
    if not os.path.lexists(directory):
        account = pwd.getpwnam(database.user)
        directory.mkdir(mode=0o700, parents=True)
        os.lchown(directory, account.pw_uid, account.pw_gid)
    as_owner = setpriv_prefix(database.user)
    _run(*as_owner, database.initdb, "--no-locale", "--auth-local=peer", "--auth-host=reject", "-D", str(directory))
    lines = ("{} = '{}'".format(key, value.replace("'", "''")) for key, value in database.settings.items())
    _run(*as_owner, "sh", "-c", 'printf "%s\\n" "$@" >>"$0/postgresql.conf"', str(directory), *lines)
    if shutil.which("restorecon"):
        _run("restorecon", "-R", str(directory))


def _run(*argv: str) -> None:
    commands.run(argv, timeout=commands.UNTIL_STALLED, cwd="/")
