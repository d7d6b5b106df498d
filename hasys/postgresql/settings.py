"""The settings that hasys writes: what lasts, beside the user's own; and what holds now, below /run.

The lasting ones are closed: no commit is confirmed, and no source is followed. They end by including the file below
/run, so a reboot closes whatever was open. A third file, also below /run, holds defaults: the server reads it before
the user's files, so the user's values take precedence.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
import pwd
import re
import subprocess
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys import procfs
from hasys.postgresql import retention
from hasys.postgresql.cluster import OURS, Cluster
from hasys.postgresql.ownfiles import edit, read, with_block, without_block, write
from hasys.resources.port import Permanent

ROLE = "hasys"
"""Of PostgreSQL: what hasys speaks to the server as, and the standbys to their primary."""
DATABASE, SPARE = "postgres", "template1"
"""Where hasys asks, and where if that was dropped or closed: no database can be made from the spare one meanwhile."""
CLOSED = '"closed by hasys"'
"""As synchronous_standby_names: nobody has that name, so every commit waits."""
_STANDBY = {
    "wal_receiver_timeout": "5s",
    "wal_receiver_status_interval": "1s",
    "wal_retrieve_retry_interval": "200ms",
}
"""Timing of a standby. On a primary the same settings govern the user's subscriptions, so they do not apply there."""
_NO_LONGER_FORCED = ("wal_keep_size", "max_slot_wal_keep_size", "wal_sender_timeout", *_STANDBY)
"""Settings that earlier releases wrote into the lasting file."""
_TLS = ("ssl", "ssl_cert_file", "ssl_key_file")
SENDERS = 10
"""Connections for standbys, of which a new copy takes two: as many as PostgreSQL has by itself."""
SYNCS_WHOLE, TELLS_FAULTS = 14, (5, 8)
"""The PostgreSQL that can sync a file system at once after a crash: one file after another takes 10 s for an empty
database, and minutes for many tables. And the Linux that then tells whether the disk failed."""
_AT_START = "recovery_target_timeline"
_TARGETS = [f"recovery_target{what}" for what in ("", "_name", "_time", "_xid", "_lsn")]
"""Left by whoever restored a backup. A primary passes them by; a copy that starts as a standby would end there."""
_FORMER_STANDBY = ("primary_slot_name", "archive_cleanup_command", "recovery_end_command")
"""Settings that remain from a server's time as a standby. A primary ignores them, but hasys starts every server as a
standby, where they would name a missing slot, delete the WAL archive, or run at each promotion."""
NO_TRIGGER_FILE = 16
"""The first PostgreSQL version without promote_trigger_file."""
_FOLDER = re.compile(r"\s*include_dir\b\s*=?\s*'conf\.d'")
_WITHOUT_PASSWORD = re.compile(r"^[ \t]*host[^#\n]*[ \t](trust|ident)\b", re.M)
"""A network rule of pg_hba.conf that asks for no secret. It must not admit the superuser that hasys adds."""
_OURS = "# hasys starts and stops this cluster"
_WAS_MANUAL = "# previous mode: manual\n"
_LOCAL = {"localhost", "127.0.0.1", "::1", ""}
_ANYWHERE = {"*", "0.0.0.0", "::"}  # noqa: S104  # it is asked for, not bound


@dataclass(frozen=True, slots=True)
class Settings:
    """Of one copy on this node."""

    cluster: Cluster
    now: Path
    """The file with what holds now; its folder is made."""
    clients: Callable[[], Sequence[str]] = tuple
    """Networks of clients who are let in by a password."""

    @property
    def lasting(self) -> Path:
        folder = self.cluster.config.parent
        return folder / "conf.d" / OURS if self.cluster.debian else folder / OURS

    @property
    def first(self) -> Path:
        """What a server of hasys reads before all else."""
        return self.now.with_suffix(".main")

    @property
    def _defaults(self) -> Path:
        return self.now.with_suffix(".defaults")

    @property
    def _passwords(self) -> Path:
        """Apart, as PostgreSQL writes each changed setting into its log."""
        return self.now.with_suffix(".pass")

    @property
    def _line(self) -> str:
        """That includes what lasts."""
        name = self.lasting.relative_to(self.cluster.config.parent)
        return f"include_if_exists = '{name}'  # by hasys; keep it last\n"

    def source(self, host: str, node: str, password: str) -> str:
        """As primary_conninfo: the copy on ``host``, which knows this one as ``node``."""
        self._make_folder()
        write(self._passwords, f"*:*:*:{ROLE}:{password}\n", self.cluster.user, durable=False)
        return (
            f"host={host} port={self.cluster.port} user={ROLE} passfile={_quoted(self._passwords, chr(92))} "
            f"application_name={node} sslmode=require channel_binding=require connect_timeout=3 "
            "options='-c wal_sender_timeout=5s'"  # for this connection only: other consumers may need much longer
        )

    def hold(self, **settings: str) -> None:
        """From now on these hold, and of the lasting ones what these leave; a running server reads them when told.
        The line to recover to is read at a start: without a word it stays, as a running server calls a change an error.
        """
        self._hold({**_STANDBY, **settings})

    def hold_as_primary(self, standby_names: str) -> None:
        """Like :meth:`hold`, for a primary whose commits wait for ``standby_names``."""
        self._hold({"synchronous_standby_names": standby_names})

    def _hold(self, settings: dict[str, str]) -> None:
        if _AT_START not in settings and (started := re.search(rf"^{_AT_START} = '(.*)'$", self.held(), re.M)):
            settings[_AT_START] = started[1]
        self._make_folder()
        write(self.now, _text(settings), self.cluster.user, durable=False)

    def begin(self, instead: Mapping[str, str] | None = None) -> None:
        """Let a server read the user's own file, or these settings ``instead`` of it, and what lasts after them."""
        said = f"include = {_quoted(self.cluster.config)}\n"
        if instead is not None:
            said = f"{_text(instead)}include_if_exists = {_quoted(self.lasting)}\n"
        said = f"include_if_exists = {_quoted(self._defaults)}\n{said}"
        self._make_folder()
        write(self.first, f"# written by hasys: it begins with this file\n{said}", self.cluster.user, durable=False)

    def begun(self) -> str:
        """What :meth:`begin` wrote last."""
        return procfs.text(self.first)

    def held(self) -> str:
        """What holds now, as text."""
        return procfs.text(self.now)

    @property
    def files(self) -> list[str]:
        """That hold what hasys says, by the names that the server has for them."""
        return [str(self.lasting), str(self.now), str(self._defaults)]

    def typed(self) -> list[str]:
        """Settings of hasys that somebody gave by ``ALTER SYSTEM``, which beats every other file."""
        said = set(re.findall(r"^(\w+) = ", f"{read(self.lasting)}{self.held()}", re.M))
        typed = (line.partition("=")[0].strip() for line in read(self._commands).splitlines())
        return [name for name in typed if name in said and name not in _NO_LONGER_FORCED]

    @property
    def _commands(self) -> Path:
        return self.cluster.data / "postgresql.auto.conf"

    def last(self) -> None:
        """Write what lasts. The server must be down, or be told to read it. Raises ``OSError``, ``Permanent``."""
        own = self.cluster
        earlier = read(self.lasting)
        settings = {
            "synchronous_standby_names": CLOSED,
            "primary_conninfo": "",
            "recovery_target_timeline": "latest",
            **dict.fromkeys((*_TARGETS, *_FORMER_STANDBY), ""),
            "restart_after_crash": "off",
            "hot_standby": "on",
            "wal_log_hints": "on",
            "fsync": "on",
            "full_page_writes": "on",
        }
        if not own.ssl or "ssl_cert_file" in earlier:
            settings |= self._certificate()
        if own.version < NO_TRIGGER_FILE:
            settings["promote_trigger_file"] = ""  # only hasys may promote a standby
        if own.version >= SYNCS_WHOLE and _kernel() >= TELLS_FAULTS:
            settings["recovery_init_sync_method"] = "syncfs"
        listens = {word.strip() for word in own.listen.split(",")}
        lacks = {
            "wal_level": ("replica", own.level == "minimal"),
            "max_wal_senders": (str(SENDERS), own.senders < SENDERS // 2),
            # a virtual address comes after the server, so clients find only who listens at all of them
            "listen_addresses": ("*", listens <= _LOCAL or (bool(self.clients()) and not listens & _ANYWHERE)),
        }
        ours = {*settings, "restore_command"}
        self._tidy_command_settings(ours | {name for name, (_, lacking) in lacks.items() if lacking})
        settings |= {name: value for name, (value, lacking) in lacks.items() if lacking or name in earlier}
        text = "# Written by hasys at each start; your own settings belong into postgresql.conf.\n" + _text(settings)
        self.lasting.parent.mkdir(exist_ok=True)
        self._put(self.lasting, text + f"include_if_exists = {_quoted(self.now)}\n")
        self.include()
        self._write_defaults()
        self.begin()

    def refresh(self, has_certificate: bool) -> bool:
        """Update the files of a running server, and return whether it must reload them. Raises ``OSError``.

        ``has_certificate`` is true if the user's own files turn TLS on, which makes the certificate of hasys obsolete.
        """
        changed = self._write_defaults()
        obsolete = {*_NO_LONGER_FORCED, *(_TLS if has_certificate else ())}
        if (after := _without(before := read(self.lasting), obsolete)) != before:
            self._put(self.lasting, after)
            changed = True
        return changed

    def _write_defaults(self) -> bool:
        text = _text(retention.defaults(retention.measure(self.cluster.data)))
        if text == read(self._defaults):
            return False
        self._make_folder()
        write(self._defaults, text, self.cluster.user, durable=False)
        return True

    def admit(self, hosts: Iterable[str], owner: str = "") -> bool:
        """Let hasys in: this machine's by its user, the copies on ``hosts`` by the password. ``owner``: the first
        superuser, whom this machine's may speak as until the next call. Did anything change?

        PostgreSQL uses the first rule that matches. The rules for the role of hasys therefore precede the user's rules,
        and the rules for ``clients`` follow them.
        """
        addresses = [address for host in hosts for address in host.split(",")]  # a node may have several
        sources = [
            "samehost",
            *(a + ("/128" if ":" in a else "/32" if a[-1].isdigit() else "") for a in addresses),
        ]
        here = [f"local all {ROLE} peer map={ROLE}"]
        if owner:
            here.append(f"local {DATABASE},{SPARE} {owner} peer map={ROLE}")
        there = [
            f"hostssl {what} {ROLE} {source} scram-sha-256" for source in sources for what in ("all", "replication")
        ]
        if _WITHOUT_PASSWORD.search(without_block(read(self.cluster.hba))):
            there += [f"host {what} {ROLE} all reject" for what in ("all", "replication")]
        clients = [f"hostssl all all {network} scram-sha-256" for network in self.clients()]
        agents = dict.fromkeys((pwd.getpwuid(os.geteuid()).pw_name, "root"))
        names = [f"{ROLE} {name} {ROLE}" for name in agents]
        names += [f"{ROLE} {name} {owner}" for name in (*agents, owner) if owner]
        changed = False
        for file, lines, last in ((self.cluster.hba, here + there, clients), (self.cluster.ident, names, [])):
            if (after := with_block(before := read(file), lines, last)) != before:
                self._edit(file, after)
                changed = True
        return changed

    def start_alone(self) -> None:
        """Neither a boot nor ``pg_ctlcluster`` starts it any more: hasys does."""
        file = self.cluster.config.parent / "start.conf"
        if file.exists() and "disabled" not in (mode := re.sub(r"#.*", "", read(file))):
            self._edit(file, f"{_OURS}\n{_WAS_MANUAL if 'manual' in mode else ''}disabled\n")

    def leave(self) -> None:
        """The cluster is the distribution's again: nothing of hasys is left in its files."""
        start, config = self.cluster.config.parent / "start.conf", self.cluster.config
        if _OURS in (text := read(start)):
            self._edit(start, "manual\n" if _WAS_MANUAL in text else "auto\n")
        if self._line in (text := read(config)):
            self._edit(config, text.replace(self._line, ""))
        for file in (self.cluster.hba, self.cluster.ident):
            if file.exists():
                self._edit(file, without_block(read(file)))
        made = [config.parent / name for name in ("hasys.crt", "hasys.key")]
        for file in (self.lasting, self.now, self.first, self._defaults, self._passwords, *made):
            file.unlink(missing_ok=True)

    def _put(self, file: Path, text: str, mode: int = 0o640) -> None:
        write(file, text, self.cluster.user, mode)

    def _edit(self, file: Path, text: str) -> None:
        edit(file, text, self.cluster.user)

    def include(self) -> bool:
        """What lasts comes last: by Debian's conf.d if nothing follows that in the user's file, else by a line at its
        end. Did anything change?"""
        text = read(self.cluster.config)
        said = [line for line in text.splitlines() if line.partition("#")[0].strip()]
        last = self.cluster.debian and said and _FOLDER.match(said[-1]) and not self._later()
        if text.endswith(self._line) or last:
            return False
        self._edit(self.cluster.config, text.replace(self._line, "").rstrip("\n") + "\n" + self._line)
        return True

    def _later(self) -> bool:
        """Does PostgreSQL read another file of the folder after ours?"""
        return any(file.name > OURS for file in self.lasting.parent.glob("[!.]*.conf"))

    def _make_folder(self) -> None:
        self.now.parent.mkdir(mode=0o711, parents=True, exist_ok=True)

    def _tidy_command_settings(self, names: Collection[str]) -> None:
        """What ``ALTER SYSTEM`` wrote beats every other file: these leave it."""
        if (after := _without(before := read(self._commands), names)) != before:
            self._put(self._commands, after, 0o600)

    def _certificate(self) -> Mapping[str, str]:
        """One for this node, signed by itself: the password proves the server, see ``channel_binding``."""
        folder = self.cluster.config.parent
        certificate, key = folder / "hasys.crt", folder / "hasys.key"
        if not (certificate.exists() and key.exists()):
            made = subprocess.run(
                [sys.executable, "-m", "hasys.postgresql.certificate"], capture_output=True, text=True, timeout=30
            )
            if made.returncode:
                raise Permanent(f"no certificate for {self.cluster.name} could be made: {made.stderr.strip()[-200:]}")
            self._put(key, made.stdout.partition("-----BEGIN CERT")[0], 0o600)
            self._put(certificate, "-----BEGIN CERT" + made.stdout.partition("-----BEGIN CERT")[2])
        return {"ssl": "on", "ssl_cert_file": str(certificate), "ssl_key_file": str(key)}


def _text(settings: Mapping[str, str]) -> str:
    return "".join(f"{name} = {_quoted(value)}\n" for name, value in settings.items())


def _without(text: str, names: Collection[str]) -> str:
    """Return the text of a generated settings file without the lines that set ``names``."""
    return "".join(line for line in text.splitlines(keepends=True) if line.partition("=")[0].strip() not in names)


def _kernel() -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d+", os.uname().release)[:2])


def _quoted(value: object, quote: str = "'") -> str:
    """As PostgreSQL reads it in a file; in a connection string a quote follows a backslash."""
    return "'" + str(value).replace("\\", "\\\\").replace("\n", "\\n").replace("'", f"{quote}'") + "'"


def verifier(password: str, salt: bytes = b"") -> str:
    """What PostgreSQL keeps of a password, so that the password itself is in no statement and no log."""
    salt, rounds = salt or os.urandom(16), 4096
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, rounds)
    client = hmac.digest(salted, b"Client Key", "sha256")
    server = hmac.digest(salted, b"Server Key", "sha256")
    stored, shown = hashlib.sha256(client).digest(), [base64.b64encode(part).decode() for part in (salt, server)]
    return f"SCRAM-SHA-256${rounds}:{shown[0]}${base64.b64encode(stored).decode()}:{shown[1]}"


def is_of(kept: str, password: str) -> bool:
    """Was this kept of that password?"""
    matched = re.fullmatch(r"SCRAM-SHA-256\$4096:([^$]+)\$.+", kept)
    return matched is not None and hmac.compare_digest(kept, verifier(password, base64.b64decode(matched[1])))
