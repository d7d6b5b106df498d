"""Virtual servers become load balancers, each before the address of its group."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any

from hasys.importing.keepalived import scripts, shutdown
from hasys.importing.keepalived.blocks import Entry
from hasys.importing.keepalived.ledger import Ledger
from hasys.importing.keepalived.tracking import seconds
from hasys.importing.result import Imported, label
from hasys.v1 import objects_pb2 as pb

BALANCER = ["keepalived", "--dont-fork", "--log-console", "--check"]
"""keepalived as a load balancer alone: its virtual servers, without VRRP."""
SCHEDULERS = tuple(pb.LoadBalancerSpec.Scheduler.keys())
FORWARDING = {"NAT": "NAT", "DR": "Direct", "TUN": "Tunnel"}
CHECKS = ("TCP_CHECK", "HTTP_GET", "SSL_GET", "SMTP_CHECK", "MISC_CHECK", "DNS_CHECK", "UDP_CHECK", "PING_CHECK")
MOST = 64
"""Balancers of one address, as many as may stand in its ``after``."""
_ALGORITHM, _WAY = ("lb_algo", "lvs_sched"), ("lb_kind", "lvs_method")
_RETRIES = ("retry", "nb_get_retry")
_STATUS_RANGE = re.compile(r"([1-5]\d\d)(?:-([1-5]\d\d))?", re.ASCII)
_DEFAULT_STATUSES = "200-299"
"""The statuses that keepalived accepts without a status_code. A check of hasys would accept redirections too."""
_MOST_STATUSES = 32


class Balancing:
    """Of one file, whose groups are made already."""

    def __init__(self, made: Imported, ledger: Ledger, user: str, read_script: shutdown.ScriptReader) -> None:
        self._made, self._ledger, self._user, self._read_script = made, ledger, user, read_script
        self._servers = ledger.blocks("virtual_server")
        self._lists = {one.words[1]: one for one in ledger.blocks("virtual_server_group") if len(one.words) > 1}
        self._addresses = {
            str(ipaddress.ip_interface(one["spec"]["address"]).ip): one
            for one in made.objects
            if one["kind"] == "VirtualIP"
        }

    def add(self) -> None:
        """All of them; where one cannot be said, keepalived goes on with them all: two would undo each other's work."""
        why = next((f"line {one.line}: {why}" for one in self._servers if (why := self._refusal(one))), "")
        taken = [front for server in self._servers for front in (() if why else self._fronts(server))]
        for address in self._addresses if not why else ():
            if sum(front[0] == address for front in taken) > MOST:
                why = f"{address} has more than {MOST} ports"
        if why:
            self._leave_to_keepalived(why)
            return
        for one in self._lists.values():
            self._ledger.take_whole(one)
        for server in self._servers:
            self._ledger.take(server)
            if self._checks_own_node(server):
                self._monitor(server)
                continue
            spec = self._spec(server)
            for address, port in self._fronts(server):
                self._balancer(address, port, spec)

    # ------------------------------------------------------------ what can be said
    def _fronts(self, server: Entry) -> list[tuple[str, int]]:
        """Addresses and ports; none for what is no address of a group."""
        named = [server.words[1:]]
        if server.words[1:2] == ("group",):
            named = [line.words for line in self._lists[server.words[2]].inside] if self._knows(server) else []
        found = [_place(words) for words in named]
        return [one for one in found if one[0] in self._addresses and one[1]] if all(found) else []

    def _knows(self, server: Entry) -> bool:
        return len(server.words) > 2 and server.words[2] in self._lists

    def _refusal(self, server: Entry) -> str:
        """Why this one is no LoadBalancer; empty: it can be."""
        value = self._peek(server)
        named = (
            len(self._lists[server.words[2]].inside) if server.words[1:2] == ("group",) and self._knows(server) else 1
        )
        fronts = self._fronts(server)
        if len(fronts) != named or not fronts or len({*fronts}) != named:
            return "its address and port must be one of a vrrp_instance"
        if value(("protocol",), "TCP").upper() not in ("TCP", "UDP"):
            return "neither TCP nor UDP"
        if value(_ALGORITHM, "wlc") not in SCHEDULERS or value(_WAY, "NAT").upper() not in FORWARDING:
            return "its lb_algo or lb_kind is unknown"
        places = [_place(one.words[1:], port) for one in _reals(server) for _, port in fronts[:1]]
        versions = {":" in place[0] for place in [*places, *fronts]}
        if not places or not all(place[0] for place in places) or len(versions) > 1 or len({*places}) < len(places):
            return "its real servers cannot be read"
        direct = value(_WAY, "NAT").upper() != "NAT"
        if direct and any(port != front[1] for _, port in places for front in fronts):
            return "its real servers have another port, which needs lb_kind NAT"
        return "" if {place[0] for place in places}.isdisjoint(front[0] for front in fronts) else "it serves itself"

    @staticmethod
    def _peek(block: Entry) -> Any:
        """Reads a setting without taking it."""

        def value(names: Sequence[str], default: str) -> str:
            found = [entry.words[1] for entry in block.inside if entry.name in names and len(entry.words) > 1]
            return found[-1] if found else default

        return value

    def _checks_own_node(self, server: Entry) -> bool:
        """Recognize a virtual server that is only a health check: each node's file names that node as the only real
        server, and ``notify_down`` stops keepalived. A LoadBalancer would send all clients to the first node."""
        reals, fronts = _reals(server), self._fronts(server)
        if len(reals) != 1 or len(fronts) != 1 or self._peek(server)(("protocol",), "TCP").upper() != "TCP":
            return False
        setting = next((entry for entry in reals[0].inside if entry.name == "notify_down"), None)
        if setting is None or _place(reals[0].words[1:], fronts[0][1])[1] != fronts[0][1]:
            return False
        found = shutdown.inspect(scripts.read(setting).command, self._read_script)
        return found.stops_keepalived or bool(found.unreadable)

    # ------------------------------------------------------------ saying it
    def _monitor(self, server: Entry) -> None:
        ((address, port),), (real,) = self._fronts(server), _reals(server)
        interval = seconds(self._ledger.value(server, "delay_loop"), 0.2)
        for name in (*_ALGORITHM, *_WAY, "protocol", "persistence_timeout"):
            self._ledger.find(server, name)
        self._ledger.find(real, "notify_down")
        check = self._server(server, real, interval).get("check", {})
        spec = {key: check[key] for key in ("interval", "timeout", "failures") if key in check}
        checked = check.get("port", port)
        if "script" in check:
            spec["script"] = check["script"]
        elif (page := check.get("http")) is not None:
            url = f"{'https' if page.get('tls') else 'http'}://127.0.0.1:{checked}{page.get('path', '/')}"
            spec["http"] = {
                "url": url,
                "statuses": page.get("statuses", []),
                **({"insecure": True} if page.get("tls") else {}),
            }
        else:
            spec["tcp"] = {"port": checked, **check.get("tcp", {})}
        group = self._addresses[address]["metadata"]["group"]
        self._made.add("Monitor", f"port-{port}", {**spec, "on": "All", "action": "Failover"}, group)
        self._made.note(
            f"the only real server, {real.words[1]}, has a notify_down and is taken to be this node itself, so a"
            " Monitor checks each node's own service and no LoadBalancer is made; the service must listen on"
            f" {address} and 127.0.0.1. If it is another machine, remove notify_down and import again",
            server.line,
        )

    def _balancer(self, address: str, port: int, spec: Mapping[str, object]) -> None:
        ip = self._addresses[address]
        protocol = f"{spec['protocol']}-".lower() if "protocol" in spec else ""
        name = label(f"balancer-{protocol}{port}", "balancer")
        made = self._made.add("LoadBalancer", name, {"address": address, "port": port, **spec}, ip["metadata"]["group"])
        ip["spec"]["after"] = [*ip["spec"].get("after", ()), made]

    def _spec(self, server: Entry) -> dict[str, object]:
        value, spec = self._ledger.value, dict[str, object]()
        if value(server, "protocol").upper() == "UDP":
            spec["protocol"] = "UDP"
        scheduler = value(server, *_ALGORITHM) or "wlc"
        spec["scheduler"] = scheduler
        if scheduler not in ("mh", "sh"):
            self._made.note("with scheduler: mh open connections would outlive a failover", server.line)
        spec["forwarding"] = FORWARDING[(value(server, *_WAY) or "NAT").upper()]
        if lasting := self._ledger.find(server, "persistence_timeout"):
            text = lasting.words[1] if len(lasting.words) > 1 else "360"
            if text != "0" and (time := seconds(text, 1, 604_800)):
                spec["persistence"] = f"{round(float(time[:-1]))}s"
        interval = seconds(value(server, "delay_loop"), 0.2)
        made = [self._server(server, one, interval) for one in _reals(server)]
        checks = [one.pop("check", {}) for one in made]
        if checks[0] and all(check == checks[0] for check in checks):
            spec["check"] = checks[0]
        else:
            made = [{**one, **({"check": check} if check else {})} for one, check in zip(made, checks, strict=True)]
        return {**spec, "servers": made}

    def _server(self, around: Entry, real: Entry, interval: str) -> dict[str, Any]:
        ledger = self._ledger
        ledger.take(real)
        address, port = _place(real.words[1:], -1)
        found: dict[str, Any] = {"address": address, **({"port": port} if port > 0 else {})}
        weight = ledger.value(real, "weight")
        if weight == "0":
            found["drain"] = True
        elif weight.isdecimal() and int(weight) <= 65535:
            found["weight"] = int(weight)
        elif weight:
            ledger.leave(real, f"{weight[:20]!r} is no weight")
        checks = [entry for entry in real.inside if entry.name in CHECKS]
        for more in checks[1:]:
            ledger.leave_whole(more, "a server has one check: write a script that makes both")
        retries = next((text for one in (*checks[:1], real, around) if (text := ledger.value(one, *_RETRIES))), "")
        check: dict[str, object] = {"interval": interval} if interval else {}
        if retries.isdecimal() and int(retries) < 1000:
            check["failures"] = int(retries) + 1
        if checks:
            check |= self._check(ledger.take(checks[0]))
        return {**found, "check": check} if check else found

    def _check(self, checker: Entry) -> dict[str, object]:
        ledger, found = self._ledger, dict[str, object]()
        if limit := seconds(ledger.value(checker, "connect_timeout", "misc_timeout"), 0.1):
            found["timeout"] = limit
        port = ledger.value(checker, "connect_port")
        if port.isdecimal() and 0 < int(port) < 65536:
            found["port"] = int(port)
        match checker.name:
            case "TCP_CHECK":
                found["tcp"] = {}
            case "SMTP_CHECK":
                found["tcp"] = {"expect": "220"}
            case "HTTP_GET" | "SSL_GET":
                found["http"] = self._page(checker)
            case "MISC_CHECK":
                found |= self._script(checker)
            case _:
                ledger.leave(checker, "its port, or a ping, is asked instead: a script can ask more")
        return found

    def _page(self, checker: Entry) -> dict[str, object]:
        ledger, page = self._ledger, dict[str, object]()
        pages = [entry for entry in checker.inside if entry.name == "url"]
        for more in pages[1:]:
            ledger.leave_whole(more, "one page is asked for: a script can ask for more")
        for url in pages[:1]:
            ledger.take(url)
            path = ledger.value(url, "path")
            if path.startswith("/") and len(path) < 2048:
                page["path"] = path
            page["statuses"] = self._statuses(url)
        return {**page, **({"tls": True} if checker.name == "SSL_GET" else {})}

    def _statuses(self, url: Entry) -> list[int]:
        """Return the union of all ``status_code`` lines, each of which lists statuses and ranges."""
        accepted = set[int]()
        for setting in (self._ledger.take(entry) for entry in url.inside if entry.name == "status_code"):
            listed = accepted.union(*map(_statuses_in, setting.words[1:]))
            if len(setting.words) < 2 or not all(map(_statuses_in, setting.words[1:])):
                self._ledger.leave(setting, "expected statuses from 100 to 599, or ranges of them such as 200-299")
            elif len(_shortened(listed)) > _MOST_STATUSES:
                self._ledger.leave(setting, f"a check accepts at most {_MOST_STATUSES} statuses")
            else:
                accepted = listed
        return _shortened(accepted or _statuses_in(_DEFAULT_STATUSES))

    def _script(self, checker: Entry) -> dict[str, object]:
        path, user = self._ledger.find(checker, "misc_path"), self._ledger.value(checker, "user") or self._user
        script = scripts.read(path, user, names_user=False) if path is not None else scripts.Script(trouble="no script")
        if script.trouble:
            self._ledger.leave(path or checker, script.trouble)
            return {}
        for note in script.notes:
            self._made.note(note, checker.line)
        return {"script": script.run()}

    # ------------------------------------------------------------ not saying it
    def _leave_to_keepalived(self, why: str) -> None:
        """It goes on balancing, as a program of the group that has the addresses."""
        lists = self._ledger.blocks("virtual_server_group")
        named = [*(server.words[1:2] for server in self._servers)]
        named += [line.words[:1] for one in lists for line in one.inside]
        owners = {address: one["metadata"]["group"] for address, one in self._addresses.items()}
        groups = {owners[address] for words in named for address in words if address in owners}
        groups = groups or {one["metadata"]["name"] for one in self._made.objects if one["kind"] == "Group"}
        if len(groups) != 1:
            return
        (group,) = groups
        for server in self._servers + lists:
            self._ledger.take_whole(server)
        mine = [one["metadata"] for one in self._addresses.values()]
        addresses = [metadata["name"] for metadata in mine if metadata["group"] == group][-64:]
        after = {"after": addresses} if addresses else {}
        self._made.add("Application", "load-balancer", {"run": {"command": BALANCER}, **after}, group)
        self._made.note(
            "keepalived goes on balancing, as a program of the group on its Active node; it reads its virtual servers"
            f" from /etc/keepalived/keepalived.conf there. They are no LoadBalancer: {why}",
            self._servers[0].line,
        )


def _statuses_in(word: str) -> set[int]:
    """Return the statuses of ``200`` or ``401-403``, and none for any other word."""
    found = _STATUS_RANGE.fullmatch(word)
    return set(range(int(found[1]), int(found[2] or found[1]) + 1)) if found else set()


def _shortened(statuses: set[int]) -> list[int]:
    """Sort the statuses. If a check cannot list them all, keep those that HTTP defines."""
    defined = statuses & set(map(int, HTTPStatus))
    return sorted(defined if len(statuses) > _MOST_STATUSES and defined else statuses)


def _reals(server: Entry) -> list[Entry]:
    return [entry for entry in server.inside if entry.name == "real_server"]


def _place(words: Sequence[str], default: int = 0) -> tuple[str, int]:
    """Address and port; ("", 0) for anything else."""
    port = words[1] if len(words) > 1 else ""
    try:
        address = str(ipaddress.ip_address(words[0] if words else ""))
    except ValueError:
        return "", 0
    if port and not (port.isascii() and port.isdecimal() and int(port[:6]) < 65536):
        return "", 0
    return address, int(port or 0) or default
