"""Find the local ports that a configuration implies without writing ``HOST:PORT``."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

LOCAL_HOST = r"(?<![\w.-])(?:localhost|127(?:\.\d+){3}|\[?::1\]?)(?![\w.-])"
MAX_DISTANCE = 30
"""The number of lines by which the fields for a host and its port can be apart."""
DEFAULT_PORTS = {
    "http": 80, "https": 443, "ws": 80, "wss": 443, "ftp": 21, "imap": 143, "imaps": 993, "pop3": 110, "pop3s": 995,
    "ldap": 389, "ldaps": 636, "mqtt": 1883, "mqtts": 8883, "amqp": 5672, "amqps": 5671, "stomp": 61613, "nats": 4222,
    "kafka": 9092, "zookeeper": 2181, "xmpp": 5222, "radius": 1812, "modbus": 502, "opc.tcp": 4840, "mysql": 3306,
    "mariadb": 3306, "postgres": 5432, "postgresql": 5432, "pgsql": 5432, "redis": 6379, "rediss": 6379,
    "memcached": 11211, "mongodb": 27017, "influx": 8086, "influxdb": 8086, "elasticsearch": 9200,
}  # fmt: skip
"""By URL scheme, or by a word in the name of a setting or a section."""

_LOCAL_HOST = re.compile(LOCAL_HOST)
_URL = re.compile(
    rf"(?<![\w.+-])([a-z][\w.]{{0,15}}+)(?:\+\w{{1,16}})?://(?:[^\s/@]{{1,255}}+@)?{LOCAL_HOST}(?![\]:$%{{])",
    re.IGNORECASE,
)
_OWN_URL = re.compile(r"origin|cors|redirect|callback|referr?er|xmlns|(root|base|site|public|external|app)[\W_]?ur[il]")
"""The settings with which an application describes itself. Their default is often http://localhost."""
_TOKEN = re.compile(
    r"""[{}]|(?<![\w.-])(?P<name>[\w.-]{1,80}+)["'\]]{0,2}+(?:[ \t]{0,40}+(?:=>|[=:,>])|[ \t])[ \t]{0,40}+["']?"""
    r"""(?=(?P<value>[\w.:\[\]-]{1,255}+))"""
)
_HOST_NAME = re.compile(r"(.{0,80}?)(?:host(?:name)?|server|broker|addr(?:ess)?)s?")
_SECTION = re.compile(r"\[{1,2}([^\]=]{1,255})\]{1,2}|(?:- )?([\w.-]{1,80}):|- .*|<[\w:.-]{1,80}>")
_WORD = re.compile(r"[a-z0-9]+")


@dataclass(slots=True)
class _Block:
    """The fields in one section or pair of braces, by the part of their name before ``host`` or ``port``."""

    title: str = ""
    hosts: dict[str, int] = field(default_factory=dict)
    """The line of each field with a local host."""
    ports: dict[str, tuple[int, int]] = field(default_factory=dict)

    def add(self, index: int, name: str, value: str) -> Iterator[tuple[int, int]]:
        if name.endswith("port") and value.isascii() and value.isdecimal() and len(value) <= 5:
            prefix = name.removesuffix("port").strip("_.-")
            self.ports[prefix] = index, int(value)
        elif match := _HOST_NAME.fullmatch(name):
            prefix = match[1].strip("_.-")
            if not _LOCAL_HOST.fullmatch(value):
                self.hosts.pop(prefix, None)
                return
            self.hosts[prefix] = index
        else:
            return
        if prefix in self.hosts and prefix in self.ports:
            line, port = self.ports[prefix]
            if abs(line - self.hosts[prefix]) <= MAX_DISTANCE:
                yield line, port

    def list_default_ports(self) -> Iterator[tuple[int, int]]:
        for prefix, index in self.hosts.items():
            words = () if prefix in self.ports else _WORD.findall(prefix or self.title)
            # A setting such as http_address says where the application itself listens.
            ports = (
                DEFAULT_PORTS[word] for word in words if word in DEFAULT_PORTS and not word.startswith(("http", "ws"))
            )
            yield from ((index, port) for port in ports)


def find_named_ports(lines: Iterable[str]) -> Iterator[tuple[int, int]]:
    """Yield the index of a line and a local port, for the lines of one file in any common syntax.

    A port follows from a URL without one, from separate fields for the host and the port, or from a field such as
    ``mqtt_host`` that has no port beside it.
    """
    blocks = [_Block()]
    for index, line in enumerate(text.strip().lower() for text in lines):
        if "://" in line and not _OWN_URL.search(line):
            yield from ((index, DEFAULT_PORTS[name]) for name in _URL.findall(line) if name in DEFAULT_PORTS)
        if section := _SECTION.fullmatch(line):
            yield from blocks[-1].list_default_ports()
            blocks[-1] = _Block(section[1] or section[2] or "")
        start = 0
        for token in _TOKEN.finditer(line):
            if token[0] == "{":
                blocks.append(_Block("".join(_WORD.findall(line[max(start, token.start() - 40) : token.start()])[-1:])))
            elif token[0] != "}":
                yield from blocks[-1].add(index, token["name"], token["value"])
            elif len(blocks) > 1:
                yield from blocks.pop().list_default_ports()
            start = token.end()
    for block in blocks:
        yield from block.list_default_ports()
