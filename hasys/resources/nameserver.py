"""Reads a name at the server that has its zone, and replaces it there, with dig and nsupdate of BIND.

An update says what must be there still, exactly (RFC 2136, 2.4): so nothing is replaced that its writer has not seen.
Beside the addresses stands who wrote them (:class:`Stamp`), as a TXT record with a name of its own.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from anyio import to_thread

from hasys.files import in_memory, refuse_exposed
from hasys.model.errors import HasysError, Refused
from hasys.model.lines import one_line
from hasys.resources.programs import Programs

LIMIT = 5.0
"""Seconds for one program: what does not answer by then is asked again later."""
MISSING = "is not installed on this node: apt install bind9-dnsutils"
BESIDE = "_hasys."
"""Before a name: that of the record that says who wrote it."""
_ASKED = ("SOA", "A", "AAAA", "TXT")
_STAMP = re.compile(r"hasys: history=(\d{1,10}) epoch=(\d{1,20}) node=([a-z0-9-]{1,63})", re.ASCII)
_STATUS = re.compile(r"->>HEADER<<-.* status: (\w+)")
_FLAGS = re.compile(r"^;; flags:([^;]*);", re.M)
_RECORD = re.compile(r"^([^;\s]\S*)\s+\d+\s+IN\s+([A-Z]+)\s+(.*)$", re.M)
_UNVERIFIED = re.compile(r"could not be validated|Couldn't verify")
_CLOCK = re.compile(r"BADTIME|clocks are unsynchronized")
_APART = "its clock and this node's are more than 5 minutes apart"
_KEY = re.compile(r"BADKEY|BADSIG")
_SILENT = re.compile(r"timed out|connection refused|unreachable")
_WHY = {
    "NXRRSET": "somebody else has just changed it", "YXRRSET": "somebody else has just changed it",
    "REFUSED": "it lets this node change nothing there: see its allow-update or update-policy",
    "NOTAUTH": "it has no such zone, or does not know the key", "SERVFAIL": "it failed itself: see its log",
    "NOTZONE": "the name is not in that zone", "NOTIMP": "it takes no updates",
}  # fmt: skip


class Unwritten(HasysError):
    """A name is not as it should be at one server; one line for people."""


class Stamp(NamedTuple):
    """Who wrote the addresses: a later writer has a greater one."""

    history: int
    """Of the cluster: another site that takes over begins the next one."""
    epoch: int
    node: str

    def __str__(self) -> str:
        return f"hasys: history={self.history} epoch={self.epoch} node={self.node}"


@dataclass(frozen=True, slots=True)
class Signer:
    """How a server knows who asks; neither: by the address."""

    key: str = ""
    """File with a key (TSIG)."""
    keytab: str = ""
    """File with the keys of an account of Kerberos (GSS-TSIG)."""

    async def check(self) -> None:
        """Raises :class:`Unwritten` when it cannot be used."""
        for name in filter(None, (self.key, self.keytab)):
            try:
                await to_thread.run_sync(refuse_exposed, Path(name))
            except OSError as e:
                raise Unwritten(f"{name}: {e.strerror}") from None
            except Refused as e:
                raise Unwritten(str(e)) from None

    @property
    def environment(self) -> Mapping[str, str]:
        """With these krb5 gets tickets by itself, and keeps them nowhere."""
        return {"KRB5_CLIENT_KTNAME": self.keytab, "KRB5CCNAME": "MEMORY:"} if self.keytab else {}


@dataclass(frozen=True, slots=True)
class Found:
    """What a server says of a name."""

    zone: str
    addresses: Mapping[str, Sequence[str]]
    """Type of record -> what it says."""
    beside: Sequence[str]
    """The texts of the record beside it."""
    may_be_wildcard: bool = False
    """The name beside it seems to exist but has no stamp, as happens below a wildcard. A wildcard answers queries for
    names that do not exist, and only an update can tell its records from real ones (RFC 2136, 1.1.3)."""
    is_alias: bool = False
    """The answer was a CNAME, and the zone may be unknown."""

    def stamp(self) -> Stamp | None:
        """None: nobody. Raises :class:`Unwritten`."""
        if not self.beside or self.may_be_wildcard:
            return None
        found = _STAMP.fullmatch(self.beside[0]) if len(self.beside) == 1 else None
        if found is None:
            raise _foreign_record(self.beside[0])
        return Stamp(int(found[1]), int(found[2]), found[3])


class _PrerequisiteFailed(Unwritten):
    """The server's records are not those that the update requires."""


def _foreign_record(text: str) -> Unwritten:
    return Unwritten(f"the record beside it says {one_line(text)[:60]!r}, which hasys never wrote")


def _alias(server: str, name: str) -> Unwritten:
    return Unwritten(f"{name} is an alias (CNAME) at {server}: delete that record, or name what it leads to")


async def read(server: str, name: str, signer: Signer) -> Found:
    """Raises :class:`Unwritten`."""
    await signer.check()
    words = ["dig", "-r", f"@{server}", "+tcp", "+time=2", "+tries=1", "+norecurse", "+nocmd", "+noall", "+comments"]
    words += ["+answer", "+authority", *(("-k", signer.key) if signer.key else ())]
    for kind in _ASKED:
        words += ["-q", f"{BESIDE}{name}" if kind == "TXT" else name, "-t", kind]
    _, said = await _run(words, {}, "")
    return parse(server, name, said)


def parse(server: str, name: str, said: str) -> Found:
    """What dig printed for the four questions. Raises :class:`Unwritten`."""
    if _CLOCK.search(said):
        raise Unwritten(f"{server}: {_APART}")
    if _UNVERIFIED.search(said):
        raise Unwritten(f"{server} does not know the key")
    answers = re.split(r"^(?=;; ->>HEADER<<-)", said, flags=re.M)[1:]
    if len(answers) != len(_ASKED):
        raise Unwritten(f"{server} does not answer")
    zone, found, aliases, existing = "", dict[str, list[str]](), set[str](), set[str]()
    for kind, answer in zip(_ASKED, answers, strict=True):
        status, flags = _STATUS.search(answer), _FLAGS.search(answer)
        if status is not None and status[1] == "REFUSED":
            raise Unwritten(f"{server} does not have the zone of {name}, or tells this node nothing of it")
        if status is None or status[1] not in ("NOERROR", "NXDOMAIN"):
            raise Unwritten(f"{server} answers {status[1] if status else 'nothing that dig understands'}")
        if flags is None or "aa" not in flags[1].split():
            raise Unwritten(f"{server} does not have the zone of {name}")
        records = [(owner.rstrip(".").lower(), of, data.strip()) for owner, of, data in _RECORD.findall(answer)]
        if any(of in ("CNAME", "DNAME") for _, of, _ in records):
            aliases.add(kind)
            records = []  # they belong to the alias's target
        if status[1] == "NOERROR" or kind in aliases:
            existing.add(kind)
        if kind == "SOA":
            zone = next((owner for owner, of, _ in records if of == kind), "")
        found[kind] = [data for _, of, data in records if of == kind]
    beside, is_alias = [_text(data) for data in found["TXT"]], "A" in aliases
    may_be_wildcard = "TXT" in existing and not any(map(_STAMP.fullmatch, beside))
    if is_alias and not may_be_wildcard:
        raise _alias(server, name)
    if not zone and not is_alias:
        raise Unwritten(f"{server} does not have the zone of {name}")
    return Found(zone, {kind: found[kind] for kind in ("A", "AAAA")}, beside, may_be_wildcard, is_alias)


async def replace(
    server: str, name: str, seen: Found, addresses: Sequence[str], stamp: Stamp, ttl: int, signer: Signer
) -> None:
    """If it is still as it was ``seen``. Raises :class:`Unwritten`."""
    await signer.check()
    if not seen.may_be_wildcard:
        await _send(server, update(server, name, seen, addresses, stamp, ttl), signer)
        return
    # Either neither name exists, or the addresses are real and the wildcard is below the name.
    for real in ({"A": (), "AAAA": ()}, *(() if seen.is_alias else (seen.addresses,))):
        with suppress(_PrerequisiteFailed):
            assumed = Found(seen.zone, real, (), may_be_wildcard=True)
            await _send(server, update(server, name, assumed, addresses, stamp, ttl), signer)
            return
    if seen.is_alias:
        raise _alias(server, name)
    raise _foreign_record(seen.beside[0]) if seen.beside else Unwritten(f"{server}: {_WHY['YXRRSET']}")


async def _send(server: str, lines: Iterable[str], signer: Signer) -> None:
    signed = ["-k", signer.key] if signer.key else ["-g"] if signer.keytab else []
    words = ["nsupdate", "-v", "-t", str(round(LIMIT)), *signed]
    code, said = await _run(words, signer.environment, "\n".join((*lines, "")))
    if code:
        kind = _PrerequisiteFailed if re.search(r"update failed: [NY]XRRSET", said) else Unwritten
        raise kind(f"{server}: {_reason(said)}")


def update(
    server: str, name: str, seen: Found, addresses: Sequence[str], stamp: Stamp, ttl: int
) -> Iterator[str]:  # fmt: skip
    """The lines for nsupdate: one message, which is carried out as a whole or not at all."""
    beside = f"{BESIDE}{name}"
    yield f"server {server}"
    if seen.zone:  # otherwise nsupdate looks it up
        yield f"zone {seen.zone}."
    if seen.may_be_wildcard:  # a server silently ignores a record that is added to a real alias
        yield from (*_still(name, "CNAME", ()), *_still(beside, "CNAME", ()))
    for owner, kind, data in ((name, "A", seen.addresses["A"]), (name, "AAAA", seen.addresses["AAAA"])):
        yield from _still(owner, kind, data)
    yield from _still(beside, "TXT", [f'"{text}"' for text in seen.beside])
    for owner, kind in ((name, "A"), (name, "AAAA"), (beside, "TXT")):
        yield f"update delete {owner}. {kind}"
    for address in addresses:
        yield f"update add {name}. {ttl} {_kind(address)} {address}"
    yield f'update add {beside}. {ttl} TXT "{stamp}"'
    yield "send"


def _still(owner: str, kind: str, data: Sequence[str]) -> Iterator[str]:
    if not data:
        yield f"prereq nxrrset {owner}. {kind}"
    for one in data:
        yield f"prereq yxrrset {owner}. {kind} {one}"


def _kind(address: str) -> str:
    return "A" if ipaddress.ip_address(address).version == 4 else "AAAA"


def _text(data: str) -> str:
    """Of a TXT record: its strings are one."""
    return "".join(re.findall(r'"((?:[^"\\]|\\.)*)"', data))


def _reason(said: str) -> str:
    """Of nsupdate's last words."""
    if _CLOCK.search(said):
        return _APART
    if _KEY.search(said):
        return "it does not know the key"
    failed = re.search(r"update failed: (\w+)", said)
    if failed is not None:
        return _WHY.get(failed[1], failed[1])
    return "it does not answer" if _SILENT.search(said) else one_line(said)[:200] or "nsupdate does not say why"


async def _run(words: Sequence[str], environment: Mapping[str, str], feed: str) -> tuple[int, str]:
    """Raises :class:`Unwritten` when it cannot run, or does not end in time."""
    try:
        with in_memory(feed.encode()) as told:
            code, said = await Programs().run(words, 2 * LIMIT, told=told, environment={"LC_ALL": "C", **environment})
    except FileNotFoundError:
        raise Unwritten(f"{words[0]} {MISSING}") from None
    except OSError as e:
        raise Unwritten(f"{words[0]}: {e.strerror}") from None
    if code is None:
        raise Unwritten(f"{words[0]} did not end within {2 * LIMIT:g} s")
    return code, said
