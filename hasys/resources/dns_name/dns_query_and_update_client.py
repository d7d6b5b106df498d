"""Query and update a name on its authoritative server, using BIND's ``dig`` and ``nsupdate``.

Every update lists the exact records that must still exist (RFC 2136, section 2.4), so it never replaces records that
the writer has not seen. The writer of the addresses (:class:`OwnerStamp`) is stored in a TXT record under a separate
name.
"""

import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.log_format import escape_to_one_line
from hasys.resources import disk_threads
from hasys.util import async_commands, commands
from hasys.util.files import check_private
from hasys.util.install_hints import install_command

TIMEOUT_SECONDS = 5.0
"""The timeout for one request. A server that does not answer in time is tried again later."""
OWNER_PREFIX = "_hasys."
"""The prefix that turns a name into the name of its owner record."""
_QUERY_TYPES = ("SOA", "A", "AAAA", "TXT")
_STAMP = re.compile(r"hasys: history=(\d{1,10}) epoch=(\d{1,20}) node=([a-z0-9-]{1,63})", re.ASCII)
_STATUS = re.compile(r"->>HEADER<<-.* status: (\w+)")
_FLAGS = re.compile(r"^;; flags:([^;]*);", re.M)
_RECORD = re.compile(r"^([^;\s]\S*)\s+\d+\s+IN\s+([A-Z]+)\s+(.*)$", re.M)
_UNVERIFIED = re.compile(r"could not be validated|Couldn't verify")
_CLOCK_SKEW = re.compile(r"BADTIME|clocks are unsynchronized")
_CLOCK_SKEW_MESSAGE = msg("dns_name.clock_skew", "the clocks of the server and this node differ by more than 5 minutes")
_BAD_KEY = re.compile(r"BADKEY|BADSIG")
_UNREACHABLE = re.compile(r"timed out|connection refused|unreachable")
_RCODE_MESSAGES = {
    "NXRRSET": msg("dns_name.concurrent_update", "another client changed the record at the same time"),
    "YXRRSET": msg("dns_name.concurrent_update", "another client changed the record at the same time"),
    "REFUSED": msg(
        "dns_name.update_refused", "the server refuses updates from this node; check its allow-update or update-policy"
    ),
    "NOTAUTH": msg(
        "dns_name.not_authoritative", "the server is not authoritative for the zone, or does not know the key"
    ),
    "SERVFAIL": msg("dns_name.server_failure", "internal server failure; check the server's log"),
    "NOTZONE": msg("dns_name.not_in_zone", "the name is not in the zone"),
    "NOTIMP": msg("dns_name.updates_unsupported", "the server does not support dynamic updates"),
}


class DnsError(HasysError):
    """A name could not be read or updated at one server. The message is a single line for the user."""


class OwnerStamp(NamedTuple):
    """The identity of the node that wrote a DNS name's address records. A later writer has a greater stamp."""

    generation: int
    """The cluster generation, which increases when another site takes over."""
    epoch: int
    node: str

    def __str__(self) -> str:
        return f"hasys: history={self.generation} epoch={self.epoch} node={self.node}"


@dataclass(frozen=True, slots=True)
class DnsCredentials:
    """The credentials for a name server. If both fields are empty, the server identifies the client by its address."""

    key: str = ""
    """The path of a TSIG key file."""
    keytab: str = ""
    """The path of a Kerberos keytab for GSS-TSIG."""

    async def check_files_are_private(self) -> None:
        """Raise :class:`DnsError` if a credential file is missing or exposed to other users."""
        for name in filter(None, (self.key, self.keytab)):
            try:
                await disk_threads.access(name, check_private, Path(name))
            except (Refused, disk_threads.AccessTimeout) as e:
                raise DnsError(str(e)) from None
            except OSError as e:
                raise DnsError(f"{name}: {e.strerror}") from None

    @property
    def environment(self) -> Mapping[str, str]:
        """The variables that make krb5 obtain tickets from the keytab and hold them only in memory."""
        return {"KRB5_CLIENT_KTNAME": self.keytab, "KRB5CCNAME": "MEMORY:"} if self.keytab else {}


@dataclass(frozen=True, slots=True)
class NameRecords:
    """The records that a server returned for a name."""

    zone: str
    addresses: Mapping[str, Sequence[str]]
    """The addresses, by record type."""
    owner_texts: Sequence[str]
    """The texts of the TXT records under the owner name."""
    may_be_wildcard: bool = False
    """Whether the owner name seems to exist but has no stamp, as happens below a wildcard.

    A wildcard answers queries for names that do not exist. Only an update can distinguish its records from real ones
    (RFC 2136, section 1.1.3).
    """
    is_alias: bool = False
    """Whether the answer was a CNAME. In that case the zone may be unknown."""

    def find_owner(self) -> OwnerStamp | None:
        """Return the owner stamp, or None if there is none.

        Raise :class:`DnsError` if hasys did not write the record.
        """
        if not self.owner_texts or self.may_be_wildcard:
            return None
        match = _STAMP.fullmatch(self.owner_texts[0]) if len(self.owner_texts) == 1 else None
        if match is None:
            raise _foreign_record_error(self.owner_texts[0])
        return OwnerStamp(int(match[1]), int(match[2]), match[3])


class _PrerequisiteFailed(DnsError):
    """The server's records are not those that the update requires."""


def _foreign_record_error(text: str) -> DnsError:
    return DnsError(
        msg(
            "dns_name.foreign_owner_record",
            "the owner TXT record contains {text!r}, which hasys did not write",
            text=escape_to_one_line(text)[:60],
        )
    )


def _alias_error(server: str, name: str) -> DnsError:
    return DnsError(
        msg(
            "dns_name.is_alias",
            t"{name} is an alias (CNAME) on {server}; delete that record, or use the name of its target",
        )
    )


async def query(server: str, name: str, credentials: DnsCredentials) -> NameRecords:
    """Return the records of ``name`` at ``server``. Raise :class:`DnsError` on failure."""
    await credentials.check_files_are_private()
    argv = ["dig", "-r", f"@{server}", "+tcp", "+time=2", "+tries=1", "+norecurse", "+nocmd", "+noall", "+comments"]
    argv += ["+answer", "+authority", *(("-k", credentials.key) if credentials.key else ())]
    for rtype in _QUERY_TYPES:
        argv += ["-q", f"{OWNER_PREFIX}{name}" if rtype == "TXT" else name, "-t", rtype]
    _, output = await _run(argv, {}, "")
    return parse_dig_output(server, name, output)


def parse_dig_output(server: str, name: str, output: str) -> NameRecords:
    """Parse the output of the four ``dig`` queries for a name into its DNS records.

    Raise :class:`DnsError` if the output shows a failure.
    """
    if _CLOCK_SKEW.search(output):
        raise DnsError(concat(server, ": ", _CLOCK_SKEW_MESSAGE))
    if _UNVERIFIED.search(output):
        raise DnsError(msg("dns_name.query_key_unknown", t"DNS server {server} does not know the key"))
    answers = re.split(r"^(?=;; ->>HEADER<<-)", output, flags=re.M)[1:]
    if len(answers) != len(_QUERY_TYPES):
        raise DnsError(msg("dns_name.query_no_response", t"DNS server {server} does not respond"))
    zone, values, aliases, existing = "", dict[str, list[str]](), set[str](), set[str]()
    for rtype, answer in zip(_QUERY_TYPES, answers, strict=True):
        status, flags = _STATUS.search(answer), _FLAGS.search(answer)
        if status is not None and status[1] == "REFUSED":
            raise DnsError(
                msg(
                    "dns_name.query_refused",
                    t"DNS server {server} is not authoritative for {name}, or refuses queries from this node",
                )
            )
        if status is None or status[1] not in ("NOERROR", "NXDOMAIN"):
            raise DnsError(
                msg("dns_name.query_failed", "DNS server {server} returned {rcode}", server=server, rcode=status[1])
                if status
                else msg("dns_name.invalid_response", t"dig cannot parse the response of DNS server {server}")
            )
        if flags is None or "aa" not in flags[1].split():
            raise DnsError(msg("dns_name.zone_missing", t"DNS server {server} is not authoritative for {name}"))
        records = [
            (owner.rstrip(".").lower(), record_type, data.strip())
            for owner, record_type, data in _RECORD.findall(answer)
        ]
        if any(record_type in ("CNAME", "DNAME") for _, record_type, _ in records):
            aliases.add(rtype)
            records = []  # They belong to the alias's target.
        if status[1] == "NOERROR" or rtype in aliases:
            existing.add(rtype)
        if rtype == "SOA":
            zone = next((owner for owner, record_type, _ in records if record_type == rtype), "")
        values[rtype] = [data for _, record_type, data in records if record_type == rtype]
    owner_texts, is_alias = [_join_txt_strings(data) for data in values["TXT"]], "A" in aliases
    may_be_wildcard = "TXT" in existing and not any(map(_STAMP.fullmatch, owner_texts))
    if is_alias and not may_be_wildcard:
        raise _alias_error(server, name)
    if not zone and not is_alias:
        raise DnsError(msg("dns_name.zone_missing", t"DNS server {server} is not authoritative for {name}"))
    return NameRecords(zone, {rtype: values[rtype] for rtype in ("A", "AAAA")}, owner_texts, may_be_wildcard, is_alias)


async def replace_records(
    server: str,
    name: str,
    current: NameRecords,
    addresses: Sequence[str],
    stamp: OwnerStamp,
    ttl: int,
    credentials: DnsCredentials,
) -> None:
    """Replace the records of ``name`` if they still equal ``current``. Raise :class:`DnsError` on failure."""
    await credentials.check_files_are_private()
    if not current.may_be_wildcard:
        await _send_update(server, build_update(server, name, current, addresses, stamp, ttl), credentials)
        return
    # Either neither name exists, or the addresses are real and the wildcard is below the name.
    for real in ({"A": (), "AAAA": ()}, *(() if current.is_alias else (current.addresses,))):
        with suppress(_PrerequisiteFailed):
            assumed = NameRecords(current.zone, real, (), may_be_wildcard=True)
            await _send_update(server, build_update(server, name, assumed, addresses, stamp, ttl), credentials)
            return
    if current.is_alias:
        raise _alias_error(server, name)
    raise (
        _foreign_record_error(current.owner_texts[0])
        if current.owner_texts
        else DnsError(concat(server, ": ", _RCODE_MESSAGES["YXRRSET"]))
    )


async def _send_update(server: str, lines: Iterable[str], credentials: DnsCredentials) -> None:
    auth_args = ["-k", credentials.key] if credentials.key else ["-g"] if credentials.keytab else []
    argv = ["nsupdate", "-v", "-t", str(round(TIMEOUT_SECONDS)), *auth_args]
    code, output = await _run(argv, credentials.environment, "\n".join((*lines, "")))
    if code:
        error_type = _PrerequisiteFailed if re.search(r"update failed: [NY]XRRSET", output) else DnsError
        raise error_type(concat(server, ": ", _explain_failure(output)))


def build_update(
    server: str, name: str, current: NameRecords, addresses: Sequence[str], stamp: OwnerStamp, ttl: int
) -> Iterator[str]:  # fmt: skip
    """Yield the ``nsupdate`` commands for one message, which the server applies atomically."""
    owner_name = f"{OWNER_PREFIX}{name}"
    yield f"server {server}"
    if current.zone:  # Otherwise nsupdate looks it up.
        yield f"zone {current.zone}."
    if current.may_be_wildcard:  # A server silently ignores a record added to a real alias.
        yield from (*_nsupdate_prereq_lines(name, "CNAME", ()), *_nsupdate_prereq_lines(owner_name, "CNAME", ()))
    for owner, rtype, data in ((name, "A", current.addresses["A"]), (name, "AAAA", current.addresses["AAAA"])):
        yield from _nsupdate_prereq_lines(owner, rtype, data)
    yield from _nsupdate_prereq_lines(owner_name, "TXT", [f'"{text}"' for text in current.owner_texts])
    for owner, rtype in ((name, "A"), (name, "AAAA"), (owner_name, "TXT")):
        yield f"update delete {owner}. {rtype}"
    for address in addresses:
        yield f"update add {name}. {ttl} {_record_type(address)} {address}"
    yield f'update add {owner_name}. {ttl} TXT "{stamp}"'
    yield "send"


def _nsupdate_prereq_lines(owner: str, rtype: str, data: Sequence[str]) -> Iterator[str]:
    if not data:
        yield f"prereq nxrrset {owner}. {rtype}"
    for value in data:
        yield f"prereq yxrrset {owner}. {rtype} {value}"


def _record_type(address: str) -> str:
    return "A" if ipaddress.ip_address(address).version == 4 else "AAAA"


def _join_txt_strings(data: str) -> str:
    """Concatenate the quoted strings of a TXT record."""
    return "".join(re.findall(r'"((?:[^"\\]|\\.)*)"', data))


def _explain_failure(output: str) -> str:
    """Translate the output of a failed ``nsupdate`` into a message for the user."""
    if _CLOCK_SKEW.search(output):
        return _CLOCK_SKEW_MESSAGE
    if _BAD_KEY.search(output):
        return msg("dns_name.update_key_unknown", "the server does not know the key")
    failed = re.search(r"update failed: (\w+)", output)
    if failed is not None:
        return _RCODE_MESSAGES.get(failed[1], failed[1])
    return (
        msg("dns_name.update_no_response", "the server does not respond")
        if _UNREACHABLE.search(output)
        else escape_to_one_line(output.strip())[:200]
        or msg("dns_name.update_failed_silently", "nsupdate failed without an error message")
    )


async def _run(argv: Sequence[str], environment: Mapping[str, str], input_text: str) -> tuple[int, str]:
    """Run a BIND tool. Raise :class:`DnsError` if it cannot be started or times out."""
    try:
        result = await async_commands.run(
            argv, timeout=2 * TIMEOUT_SECONDS, check=False, stdin=input_text.encode(), merge_stderr=True,
            environment={**commands.untranslated_environment(), **environment},
        )  # fmt: skip
    except FileNotFoundError:
        raise DnsError(
            msg(
                "dns_name.tool_not_installed",
                "{program} is not installed on this node; run '{command}'",
                command=install_command("bind9-dnsutils"),
                program=argv[0],
            )
        ) from None
    except commands.CommandTimeout:
        raise DnsError(
            msg(
                "dns_name.tool_timeout",
                "{program} timed out after {seconds:g} s",
                program=argv[0],
                seconds=2 * TIMEOUT_SECONDS,
            )
        ) from None
    except OSError as e:
        raise DnsError(f"{argv[0]}: {e.strerror}") from None
    return result.status, result.stdout
