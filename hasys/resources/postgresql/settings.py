"""Write the PostgreSQL configuration that hasys controls.

The persistent file lies next to the user's configuration and is fail-safe: no commit is acknowledged and no primary is
followed. It ends by including the runtime file below /run, so a reboot reverts to the safe settings. A third file, also
below /run, holds defaults. The server reads it before the user's files, so the user's values take precedence.
"""

import base64
import hashlib
import hmac
import os
import re
import sys
import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.model.postgresql_endpoints import LOOPBACK_ADDRESSES
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import distribution_unit, wal_retention
from hasys.resources.postgresql.atomic_file_io import (
    make_runtime_directory,
    read_file,
    rewrite_keeping_permissions,
    with_blocks_of,
    with_managed_blocks,
    without_managed_blocks,
    write_file,
)
from hasys.resources.postgresql.local_instance_discovery import MANAGED_CONFIG_NAME, PostgresCluster
from hasys.resources.postgresql.slots.awaited_standbys import AwaitedStandbys
from hasys.util import commands, name_service
from hasys.util.files import path_exists

if TYPE_CHECKING:
    from hasys.resources.postgresql.required_settings import RequiredSetting

ROLE = "hasys"
"""The database role that hasys uses for the local server, and that standbys use for their primary."""
DATABASE, FALLBACK_DATABASE = "postgres", "template1"
"""The database that hasys connects to, and the fallback if that was dropped or rejects connections.

While hasys is connected to the fallback, it cannot be used as the template for a new database.
"""
BLOCK_COMMITS = '"closed by hasys"'
"""A value of ``synchronous_standby_names`` that matches no standby, so that every commit waits."""
_STANDBY_TIMING = {
    "wal_receiver_timeout": "5s",
    "wal_receiver_status_interval": "1s",
    "wal_retrieve_retry_interval": "200ms",
}
"""The timing of a standby. On a primary these settings govern the user's subscriptions, so they are not applied."""
_NO_LONGER_FORCED = ("wal_keep_size", "max_slot_wal_keep_size", "wal_sender_timeout", *_STANDBY_TIMING)
"""The settings that earlier releases wrote to the persistent file."""
_SLOT_SETTINGS = ("hot_standby_feedback", "sync_replication_slots", "synchronized_standby_slots")
"""Settings that hasys needs in one role only, so it does not erase a value that was set with ``ALTER SYSTEM``."""
_TLS_SETTINGS = ("ssl", "ssl_cert_file", "ssl_key_file")
TLS_FILES = ("hasys.crt", "hasys.key")
DEFAULT_WAL_SENDERS = 10
"""PostgreSQL's default number of WAL senders. A clone uses two of them."""
SYNCFS_VERSION, SYNCFS_KERNEL = 14, (5, 8)
"""The first PostgreSQL version that can use syncfs after a crash, and the first Linux whose syncfs reports errors.

Syncing file by file takes 10 s for an empty database, and minutes for one with many tables.
"""
_TIMELINE_SETTING = "recovery_target_timeline"
_RECOVERY_TARGETS = [f"recovery_target{what}" for what in ("", "_name", "_time", "_xid", "_lsn")]
"""Settings that a restore leaves behind.

A primary ignores them, but a server that starts as a standby would stop there.
"""
_FORMER_STANDBY = ("primary_slot_name", "archive_cleanup_command", "recovery_end_command")
"""Settings that remain from a server's time as a standby. A primary ignores them, but hasys starts every server as a
standby, where they would name a missing slot, delete the WAL archive, or run at each promotion."""
_ALWAYS_FORCED = ("synchronous_standby_names", "primary_conninfo", "restore_command", *_RECOVERY_TARGETS)
"""Settings that must not reach postgresql.auto.conf, even before the persistent file exists."""
RELOADABLE_RESTORE_COMMAND_VERSION = 14
"""The first PostgreSQL version in which restore_command can change without a restart."""
NO_TRIGGER_FILE_VERSION = 16
"""The first PostgreSQL version without promote_trigger_file."""
ROLE_FILE_NAME = "pgsql_tmp.hasys"
"""The name of :attr:`ManagedConfig.role_file`. Backup tools skip every file whose name begins with ``pgsql_tmp``."""
_BLOCKING_SETTINGS = {"synchronous_standby_names": BLOCK_COMMITS}
_SPEC_MARKER = "# Required by the spec of the resource:\n"
_NO_ARCHIVING_IN_COPIES = f"{_SPEC_MARKER}# Only in effect in a restored base backup.\narchive_mode = 'off'\n"
"""The role file overrides this. The user's own ``archive_command`` may name the stanza of the original too."""
CONDITIONAL_SETTINGS = ("wal_level", "max_wal_senders", "listen_addresses")
"""The settings that hasys overrides only if the user's value does not allow replication or failover."""
_INCLUDE_CONF_D = re.compile(r"\s*include_dir\b\s*+=?\s*'conf\.d'")
_PASSWORDLESS_RULE = re.compile(r"^[ \t]*host[^#\n]*[ \t](trust|ident)\b", re.M)
"""A network rule of pg_hba.conf that asks for no secret. It must not admit the superuser that hasys adds."""
_START_CONF_MARKER = "# hasys starts and stops this cluster"
_WAS_MANUAL = "# previous mode: manual\n"
_WILDCARD_ADDRESSES = {"*", "0.0.0.0", "::"}  # noqa: S104  # Only compared, never bound.


@dataclass(frozen=True, slots=True)
class ManagedConfig:
    """The configuration files that hasys manages for one replica on this node."""

    cluster: PostgresCluster
    runtime_file: Path
    """The file with the settings for the current role. Its directory is created on demand."""
    clients: Callable[[], Sequence[str]] = tuple
    """A function that returns the networks whose clients may log in with a password."""
    required: Callable[[], Sequence[RequiredSetting]] = tuple
    """A function that returns the settings that the resource's optional features require."""
    node: str = ""
    peer_hosts: Callable[[], Sequence[str]] = tuple
    """A function that returns the hosts of the other replicas. A standby admits them for a failover in quorum mode."""
    prepare_archive_command: Callable[[], str] = str
    """A blocking function that returns the required ``archive_command``, or "" if the stanza is another group's."""
    withholds_own_command: Callable[[], bool] = bool
    """A blocking function that returns whether the user's ``archive_command`` would write to another group's stanza."""
    _edit_lock: threading.RLock = field(default_factory=threading.RLock, repr=False, compare=False)
    """Serializes the edits of the user's files, which the role and the sharing of the configuration both make."""
    _relies_on_slots: threading.Event = field(default_factory=threading.Event, repr=False, compare=False)
    awaited_standbys: AwaitedStandbys = field(default_factory=AwaitedStandbys, compare=False)
    unreported_resets: set[str] = field(default_factory=set, compare=False)
    """The user's ``ALTER SYSTEM`` settings that hasys has removed, and for which it has not recorded an event yet."""

    @property
    def node_file(self) -> Path:
        """The user's file of settings that apply to this node only.

        Its name contains that of the node, because a clone may bring the file of another node along.
        """
        return self.cluster.config.with_name(node_file_name(self.node))

    @property
    def persistent_file(self) -> Path:
        directory = self.cluster.config.parent
        return (
            directory / "conf.d" / MANAGED_CONFIG_NAME
            if self.cluster.is_debian_layout
            else directory / MANAGED_CONFIG_NAME
        )

    @property
    def role_file(self) -> Path:
        """The part of the persistent file that base backups must lack, if the configuration is in the data directory.

        A copy with these settings would acknowledge no commit, and would archive into the stanza of its original.
        """
        return self.cluster.config.with_name(ROLE_FILE_NAME)

    @property
    def _uses_role_file(self) -> bool:
        return not self.cluster.is_debian_layout

    @property
    def main_file(self) -> Path:
        """The top-level configuration file of a server that hasys starts."""
        return self.runtime_file.with_suffix(".main")

    @property
    def _defaults_file(self) -> Path:
        return self.runtime_file.with_suffix(".defaults")

    @property
    def archive_file(self) -> Path:
        """The file with ``archive_command``. It is below /run, so that no copy of the machine's disks can archive."""
        return self.runtime_file.with_suffix(".archive")

    @property
    def _password_file(self) -> Path:
        """The password file. The password is not a setting, because PostgreSQL logs every setting that changes."""
        return self.runtime_file.with_suffix(".pass")

    @property
    def _include_line(self) -> str:
        """The line of the user's configuration that includes hasys's persistent settings file."""
        name = self.persistent_file.relative_to(self.cluster.config.parent)
        return f"include_if_exists = '{name}'  # by hasys; keep it last\n"

    def primary_conninfo(self, host: str, node: str, password: str) -> str:
        """Write the password file and return the ``primary_conninfo`` for connecting to ``host`` as ``node``."""
        self._create_runtime_dir()
        write_file(self._password_file, f"*:*:*:{ROLE}:{password}\n", self.cluster.user, durable=False)
        return (
            f"host={host} port={self.cluster.port} user={ROLE} passfile={_quote(self._password_file, chr(92))} "
            f"application_name={node} sslmode=require channel_binding=require connect_timeout=3 "
            f"dbname={DATABASE} "  # PostgreSQL's slot synchronization needs a database.
            "options='-c wal_sender_timeout=5s'"  # Only for this connection. Other consumers may need longer.
        )

    def write_standby_settings(self, **settings: str) -> None:
        """Replace the runtime settings, which override the persistent ones. A running server needs a reload.

        ``recovery_target_timeline`` is read only at startup, and a running server reports a change of it as an error.
        Its value is therefore kept unless it is given. In PostgreSQL 13, ``restore_command`` changes only with it.
        """
        self._write_runtime_settings({**_STANDBY_TIMING, **settings})

    def write_primary_settings(self, standby_names: str) -> None:
        """Replace the runtime settings with those of a primary whose commits wait for ``standby_names``."""
        slot_settings = self.awaited_standbys.settings(self.cluster.version, standby_names)
        self._write_runtime_settings({"synchronous_standby_names": standby_names, **slot_settings})

    def _write_runtime_settings(self, settings: dict[str, str]) -> None:
        if _TIMELINE_SETTING not in settings:  # The server is running.
            is_fixed = self.cluster.version < RELOADABLE_RESTORE_COMMAND_VERSION
            for name in (_TIMELINE_SETTING, *(["restore_command"] if is_fixed else [])):
                settings.pop(name, None)
                if match := re.search(rf"^{name} = '(.*)'$", self.read_runtime_file(), re.M):
                    settings[name] = match[1]
        self._create_runtime_dir()
        write_file(self.runtime_file, _render_settings(settings), self.cluster.user, durable=False)

    def write_main_file(self, replacement: Mapping[str, str] | None = None) -> None:
        """Write the top-level configuration file of a server that hasys starts.

        It includes hasys's defaults, the user's configuration and hasys's persistent settings file.

        If ``replacement`` is given, those settings take the place of the user's configuration.
        """
        content = f"include = {_quote(self.cluster.config)}\n"
        if replacement is not None:
            content = f"{_render_settings(replacement)}include_if_exists = {_quote(self.persistent_file)}\n"
        content = f"include_if_exists = {_quote(self._defaults_file)}\n{content}"
        self._create_runtime_dir()
        write_file(
            self.main_file, f"# written by hasys: it begins with this file\n{content}", self.cluster.user, durable=False
        )

    def read_main_file(self) -> str:
        """Return the text that :meth:`write_main_file` last wrote."""
        return procfs.read_value(self.main_file)

    def read_runtime_file(self) -> str:
        """Return the text of the runtime settings."""
        return procfs.read_value(self.runtime_file)

    @property
    def managed_paths(self) -> list[str]:
        """The files that hold hasys's settings, under the names by which the server knows them."""
        files = (self.persistent_file, self.role_file, self.archive_file, self.runtime_file, self._defaults_file)
        return [str(file) for file in files]

    def find_alter_system_overrides(self) -> list[str]:
        """Return the hasys settings that someone has set with ``ALTER SYSTEM``, which overrides every other file."""
        managed = set(re.findall(r"^(\w+) = ", self.read_managed_settings()[0], re.M))
        altered = (line.partition("=")[0].strip() for line in read_file(self._auto_conf).splitlines())
        return [name for name in altered if name in managed and name not in (*_NO_LONGER_FORCED, *_SLOT_SETTINGS)]

    def forced_names(self, *, in_any_role: bool = False) -> set[str]:
        """Return the settings for which hasys accepts no value of the user.

        With ``in_any_role``, add those that it may remove from postgresql.auto.conf in certain states only.
        """
        text = self._read_base_settings() + (self.read_runtime_file() if in_any_role else "")
        names = {*re.findall(r"^(\w+) = ", text, re.M), *_ALWAYS_FORCED}
        optional = {*_NO_LONGER_FORCED, *_SLOT_SETTINGS, *CONDITIONAL_SETTINGS, *_TLS_SETTINGS}
        return (names - optional) | self._required_values().keys()

    def read_managed_settings(self) -> tuple[str, str]:
        """Return the text of the settings that override the user's files, and that of hasys's defaults."""
        persistent = read_file(self.persistent_file) + read_file(self.role_file)
        return persistent + read_file(self.archive_file) + self.read_runtime_file(), read_file(self._defaults_file)

    @property
    def _auto_conf(self) -> Path:
        return self.cluster.data / "postgresql.auto.conf"

    def write_persistent(self) -> None:
        """Write the fail-safe settings that survive a reboot, the defaults and the top-level configuration file.

        The server must be down or be reloaded afterwards.

        Raise ``OSError`` or ``PermanentError`` on failure.
        """
        cluster = self.cluster
        previous = {line.partition("=")[0].strip() for line in self._read_base_settings().splitlines()}
        settings = {
            **_BLOCKING_SETTINGS,
            "primary_conninfo": "",
            "recovery_target_timeline": "latest",
            **dict.fromkeys((*_RECOVERY_TARGETS, *_FORMER_STANDBY), ""),
            "restart_after_crash": "off",
            "hot_standby": "on",
            "wal_log_hints": "on",
            "fsync": "on",
            "full_page_writes": "on",
        }
        if not cluster.ssl or "ssl_cert_file" in previous:
            settings |= self._ensure_certificate()
        if cluster.version < NO_TRIGGER_FILE_VERSION:
            settings["promote_trigger_file"] = ""  # Only hasys may promote a standby.
        if cluster.version >= SYNCFS_VERSION and _kernel_version() >= SYNCFS_KERNEL:
            settings["recovery_init_sync_method"] = "syncfs"
        current = (cluster.wal_level, str(cluster.max_wal_senders), cluster.listen_addresses)
        unmet = {
            name
            for name, value in zip(CONDITIONAL_SETTINGS, current, strict=True)
            if not self._is_sufficient(name, value)
        }
        self._remove_from_auto_conf({*settings, "restore_command", *unmet, *self._required_values()})
        replacements = zip(CONDITIONAL_SETTINGS, ("replica", str(DEFAULT_WAL_SENDERS), "*"), strict=True)
        settings |= {name: value for name, value in replacements if name in unmet | previous}
        self.persistent_file.parent.mkdir(exist_ok=True)
        self._update_persistent(_render_settings(settings))
        self.ensure_included_last()
        self._write_defaults()
        self.write_main_file()

    def _is_sufficient(self, name: str, value: str) -> bool:
        """Return whether a value of one of :data:`CONDITIONAL_SETTINGS` allows replication and failover."""
        if name == "wal_level":
            return value.lower() != "minimal"
        if name == "max_wal_senders":
            return value.isdigit() and int(value) >= DEFAULT_WAL_SENDERS // 2
        # A virtual IP is added after the server starts, so clients can reach it only if it listens on all addresses.
        addresses = {address.strip() for address in value.split(",")}
        return bool(addresses & _WILDCARD_ADDRESSES) if self.clients() else not addresses <= LOOPBACK_ADDRESSES

    def _required_values(self) -> dict[str, str]:
        return {setting.name: setting.value for setting in self.required()}

    def _read_base_settings(self) -> str:
        """Return the lines of the persistent file that set what every replica needs."""
        text = read_file(self.persistent_file).partition(_SPEC_MARKER)[0]
        return "".join(line for line in text.splitlines(keepends=True) if not line.startswith(("#", "include")))

    def _update_persistent(self, base_settings: str) -> bool:
        """Write the persistent file and any role file, and return whether one has changed."""
        header = "# Written by hasys at each start; your own settings belong into postgresql.conf.\n"
        node = f"include_if_exists = {_quote(self.node_file)}\n" if path_exists(self.node_file) else ""
        blocking, base = _render_settings(_BLOCKING_SETTINGS), _without_settings(base_settings, _BLOCKING_SETTINGS)
        required, archiving = self._required_values(), ""
        if "archive_command" in required:
            archiving = _render_settings({"archive_command": self.prepare_archive_command()})
            required["archive_command"] = ""  # A server without the archive file keeps its WAL.
        elif self.withholds_own_command():
            required["archive_command"] = ""
        has_new_command = self._update_volatile(self.archive_file, archiving)
        role = _SPEC_MARKER + _render_settings(required) if required else ""
        for file in (self.archive_file, self.runtime_file) if archiving else (self.runtime_file,):
            role += f"include_if_exists = {_quote(file)}\n"
        if self._uses_role_file:
            base += _NO_ARCHIVING_IN_COPIES if archiving else ""
            for name in TLS_FILES:  # A copy may lie in another directory.
                base = base.replace(_quote(self.cluster.data / name), _quote(name))
            texts = {  # In this order, a reload between the two writes finds every setting.
                self.role_file: header + blocking + role,
                self.persistent_file: f"{header}{node}{base}include_if_exists = {_quote(ROLE_FILE_NAME)}\n",
            }
        else:
            texts = {self.persistent_file: header + node + blocking + base + role}
        changed = [file for file, text in texts.items() if text != read_file(file)]
        for file in changed:
            self._write(file, texts[file])
        return bool(changed) or has_new_command

    def refresh(self, has_certificate: bool, user_values: Mapping[str, str] = frozendict()) -> bool:
        """Update the files of a running server, and return whether it must reload them.

        Raise ``OSError`` on failure.

        ``has_certificate`` is true if the user's own files turn TLS on, which makes the certificate of hasys obsolete.
        ``user_values`` are the values of :data:`CONDITIONAL_SETTINGS` in those files.
        """
        with self._edit_lock:  # Several tasks refresh the files.
            changed = self._write_defaults()
            obsolete = {*_NO_LONGER_FORCED, *(_TLS_SETTINGS if has_certificate else ())}
            obsolete.update(name for name, value in user_values.items() if self._is_sufficient(name, value))
            if read_file(self.persistent_file):
                changed |= self._update_persistent(_without_settings(self._read_base_settings(), obsolete))
        return changed

    def rely_on_slots(self, *, enabled: bool) -> bool:
        """Choose the default of ``wal_keep_size``, and return whether the server must reload. Raise ``OSError``."""
        with self._edit_lock:
            (self._relies_on_slots.set if enabled else self._relies_on_slots.clear)()
            return self._write_defaults()

    def _write_defaults(self) -> bool:
        space = wal_retention.measure_wal_space(self.cluster.data)
        text = _render_settings(wal_retention.default_settings(space, relies_on_slots=self._relies_on_slots.is_set()))
        if self._uses_role_file and path_exists(self.persistent_file):  # Someone may take the role file for a leftover.
            text += _render_settings(_BLOCKING_SETTINGS)
        return self._update_volatile(self._defaults_file, text)

    def _update_volatile(self, file: Path, text: str) -> bool:
        """Write a file below /run, and return whether it has changed."""
        if text == read_file(file):
            return False
        self._create_runtime_dir()
        write_file(file, text, self.cluster.user, durable=False)
        return True

    def write_access_rules(self, hosts: Iterable[str], owner: str = "") -> bool:
        """Update pg_hba.conf and pg_ident.conf, and return whether anything changed.

        The local agent logs in by peer authentication, and the replicas on ``hosts`` by password. If ``owner`` names
        the bootstrap superuser, the agent may also log in as that user until the next call.

        PostgreSQL uses the first rule that matches. The rules for the hasys role therefore precede the user's rules,
        and the rules for ``clients`` follow them.
        """
        addresses = [
            address for host in dict.fromkeys((*hosts, *self.peer_hosts())) for address in host.split(",")
        ]  # A node may have several.
        sources = ["samehost", *map(address_for_hba, addresses)]
        local_rules = [f"local all {ROLE} peer map={ROLE}"]
        if owner:
            local_rules.append(f"local {DATABASE},{FALLBACK_DATABASE} {owner} peer map={ROLE}")
        host_rules = [
            f"hostssl {database} {ROLE} {source} scram-sha-256"
            for source in sources
            for database in ("all", "replication")
        ]
        if _PASSWORDLESS_RULE.search(without_managed_blocks(read_file(self.cluster.hba))):
            host_rules += [f"host {database} {ROLE} all reject" for database in ("all", "replication")]
        clients = [f"hostssl all all {network} scram-sha-256" for network in self.clients()]
        # pgBackRest runs as the server's user.
        agents = dict.fromkeys((name_service.find_user(os.geteuid()).pw_name, "root", self.cluster.user))
        ident_maps = [f"{ROLE} {name} {ROLE}" for name in agents]
        ident_maps += [f"{ROLE} {name} {owner}" for name in dict.fromkeys((*agents, owner)) if owner]
        changed = False
        for file, lines, trailing in (
            (self.cluster.hba, local_rules + host_rules, clients),
            (self.cluster.ident, ident_maps, []),
        ):
            with self._edit_lock:
                if (after := with_managed_blocks(before := read_file(file), lines, trailing)) != before:
                    self._rewrite_user_file(file, after)
                    changed = True
        return changed

    def disable_autostart(self) -> None:
        """Prevent both a boot and ``pg_ctlcluster`` from starting the cluster, so that only hasys starts it."""
        distribution_unit.disable(self.cluster.config.parent, self.cluster.units)
        file = self.cluster.config.parent / "start.conf"
        if path_exists(file) and "disabled" not in (mode := re.sub(r"#.*", "", read_file(file))):
            self._rewrite_user_file(file, f"{_START_CONF_MARKER}\n{_WAS_MANUAL if 'manual' in mode else ''}disabled\n")

    def uninstall(self, *, keep_main_file: bool = False) -> None:
        """Remove everything that hasys added to the configuration, returning the cluster to the distribution.

        A server that hasys has started needs its top-level file for as long as it runs (``keep_main_file``).
        """
        for file in (self.cluster.hba, self.cluster.ident):
            if path_exists(file) and (after := without_managed_blocks(before := read_file(file))) != before:
                self._rewrite_user_file(file, after)
        self._password_file.unlink(missing_ok=True)
        if not keep_main_file:
            self.main_file.unlink(missing_ok=True)
        self.withdraw()

    def withdraw(self) -> None:
        """Remove hasys's settings, but keep what the agent and a streaming standby need to log in."""
        if path_exists(self.main_file):
            self.write_main_file()  # It may have bypassed the user's files.
        start, config = self.cluster.config.parent / "start.conf", self.cluster.config
        if self._include_line in (text := read_file(config)):
            self._rewrite_user_file(config, text.replace(self._include_line, ""))
        if path_exists(self.node_file) and self.node_file.name not in (text := read_file(config)):
            self._rewrite_user_file(config, f"{text.rstrip()}\ninclude_if_exists = '{self.node_file.name}'\n")
        tls_files = [config.parent / name for name in TLS_FILES]
        for file in (self._defaults_file, self.persistent_file, self.role_file, self.runtime_file, *tls_files):
            file.unlink(missing_ok=True)
        self.archive_file.unlink(missing_ok=True)
        # This comes last, because a server that starts now must not load any of the settings above.
        if _START_CONF_MARKER in (text := read_file(start)):
            self._rewrite_user_file(start, "manual\n" if _WAS_MANUAL in text else "auto\n")
        distribution_unit.restore(config.parent)

    def _write(self, file: Path, text: str, mode: int = 0o640) -> None:
        write_file(file, text, self.cluster.user, mode)

    def _rewrite_user_file(self, file: Path, text: str) -> None:
        rewrite_keeping_permissions(file, text, self.cluster.user)

    def ensure_included_last(self) -> bool:
        """Make the server read hasys's persistent settings after the user's, and return whether anything changed.

        Debian's conf.d suffices if nothing follows it in the user's file. Otherwise an include line is appended to that
        file.
        """
        with self._edit_lock:
            if (after := self._with_include_last(before := read_file(self.cluster.config))) != before:
                self._rewrite_user_file(self.cluster.config, after)
        return after != before

    def _with_include_last(self, text: str) -> str:
        directives = [line for line in text.splitlines() if line.partition("#")[0].strip()]
        conf_d_is_last = (
            self.cluster.is_debian_layout
            and directives
            and _INCLUDE_CONF_D.match(directives[-1])
            and not self._has_later_conf_d_file()
        )
        if text.endswith(self._include_line) or conf_d_is_last:
            return text
        return text.replace(self._include_line, "").rstrip("\n") + "\n" + self._include_line

    def without_managed_lines(self, text: str) -> str:
        """Return the text of one of the user's files without what hasys has added."""
        return without_managed_blocks(text).replace(self._include_line, "")

    def replace_user_text(self, file: Path, text: str) -> None:
        """Replace what the user has written in a file, and keep what hasys has added. Raise ``OSError`` on failure."""
        with self._edit_lock:
            before = read_file(file)
            if file in (self.cluster.hba, self.cluster.ident):
                text = with_blocks_of(before, text)
            elif file == self.cluster.config and path_exists(self.persistent_file):
                text = self._with_include_last(text)
            if text != before:
                self._rewrite_user_file(file, text)

    def _has_later_conf_d_file(self) -> bool:
        """Return whether PostgreSQL reads another file in conf.d after ours."""
        return any(file.name > MANAGED_CONFIG_NAME for file in self.persistent_file.parent.glob("[!.]*.conf"))

    def _create_runtime_dir(self) -> None:
        make_runtime_directory(self.runtime_file.parent)

    def _remove_from_auto_conf(self, names: Collection[str]) -> None:
        """Remove these settings from postgresql.auto.conf, which overrides every other file."""
        if (after := _without_settings(before := read_file(self._auto_conf), names)) != before:
            self._write(self._auto_conf, after, 0o600)
            self.unreported_resets.update(name for name in names if _without_settings(before, (name,)) != before)

    def _ensure_certificate(self) -> Mapping[str, str]:
        """Create a self-signed certificate for this node if there is none, and return the TLS settings.

        The password authenticates the server through ``channel_binding``.
        """
        directory = self.cluster.config.parent
        certificate, key = directory / "hasys.crt", directory / "hasys.key"
        if not (path_exists(certificate) and path_exists(key)):
            result = commands.run(
                [sys.executable, "-m", "hasys.resources.postgresql.certificate"], timeout=30, check=False
            )
            if result.status:
                raise PermanentError(
                    msg(
                        "postgresql.certificate_failed",
                        "cannot create a certificate for {cluster}: {output}",
                        cluster=self.cluster.name,
                        output=result.stderr.strip()[-200:],
                    )
                )
            self._write(key, result.stdout.partition("-----BEGIN CERT")[0], 0o600)
            self._write(certificate, "-----BEGIN CERT" + result.stdout.partition("-----BEGIN CERT")[2])
        return {"ssl": "on", "ssl_cert_file": str(certificate), "ssl_key_file": str(key)}


def node_file_name(node: str) -> str:
    """Return the name of :attr:`ManagedConfig.node_file`."""
    return f"node-{node}.conf"


def address_for_hba(address: str) -> str:
    """Return the IP address or host name of a node in the syntax of pg_hba.conf."""
    return address + ("/128" if ":" in address else "/32" if address[-1].isdigit() else "")


def _render_settings(settings: Mapping[str, str]) -> str:
    return "".join(f"{name} = {_quote(value)}\n" for name, value in settings.items())


def _without_settings(text: str, names: Collection[str]) -> str:
    """Return the text of a generated settings file without the lines that set ``names``."""
    return "".join(line for line in text.splitlines(keepends=True) if line.partition("=")[0].strip() not in names)


def _kernel_version() -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d+", os.uname().release)[:2])


def _quote(value: object, escape: str = "'") -> str:
    """Quote a value for a configuration file. For a connection string, pass a backslash as ``escape``."""
    return "'" + str(value).replace("\\", "\\\\").replace("\n", "\\n").replace("'", f"{escape}'") + "'"


def scram_verifier(password: str, salt: bytes = b"") -> str:
    """Return the SCRAM verifier of a password, so that the password itself appears in no statement and no log."""
    salt, rounds = salt or os.urandom(16), 4096
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, rounds)
    client_key = hmac.digest(salted, b"Client Key", "sha256")
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    stored_key, encoded = (
        hashlib.sha256(client_key).digest(),
        [base64.b64encode(part).decode() for part in (salt, server_key)],
    )
    return f"SCRAM-SHA-256${rounds}:{encoded[0]}${base64.b64encode(stored_key).decode()}:{encoded[1]}"


def matches_password(stored: str, password: str) -> bool:
    """Return whether the ``stored`` SCRAM verifier was derived from ``password``."""
    matched = re.fullmatch(r"SCRAM-SHA-256\$4096:([^$]+)\$.+", stored)
    return matched is not None and hmac.compare_digest(stored, scram_verifier(password, base64.b64decode(matched[1])))
