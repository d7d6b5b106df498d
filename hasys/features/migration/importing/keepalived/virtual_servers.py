"""Translate virtual servers into load balancers, each of which starts before the virtual IP that it serves."""

import ipaddress
import re
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any

from hasys.features.migration.importing.keepalived import script_setting_parser, stop_script_detection
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.result import ImportResult, to_dns_label
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

KEEPALIVED_CHECKER_COMMAND = ["keepalived", "--dont-fork", "--log-console", "--check"]
"""Runs keepalived as a load balancer only: with its virtual servers, without VRRP."""
SCHEDULERS = tuple(pb.LoadBalancerSpec.Scheduler.keys())
FORWARDING = {"NAT": "NAT", "DR": "Direct", "TUN": "Tunnel"}
CHECK_BLOCKS = ("TCP_CHECK", "HTTP_GET", "SSL_GET", "SMTP_CHECK", "MISC_CHECK", "DNS_CHECK", "UDP_CHECK", "PING_CHECK")
MAX_BALANCERS_PER_ADDRESS = 64
"""The maximum number of entries in the ``after`` list of a virtual IP."""
_SCHEDULER_KEYS, _FORWARDING_KEYS = ("lb_algo", "lvs_sched"), ("lb_kind", "lvs_method")
_RETRY_KEYS = ("retry", "nb_get_retry")
_STATUS_RANGE = re.compile(r"([1-5]\d\d)(?:-([1-5]\d\d))?", re.ASCII)
_DEFAULT_STATUSES = "200-299"
"""The statuses that keepalived accepts without a status_code. A check of hasys would accept redirections too."""
_MAX_STATUSES = 32


class VirtualServerTranslator:
    """Translates the virtual servers of one file. The groups must have been translated already."""

    def __init__(
        self, result: ImportResult, settings: SettingTracker, user: str, read_script: stop_script_detection.ScriptReader
    ) -> None:
        self._result, self._settings, self._user, self._read_script = result, settings, user, read_script
        self._servers = settings.top_level_blocks("virtual_server")
        self._server_groups = {
            item.words[1]: item for item in settings.top_level_blocks("virtual_server_group") if len(item.words) > 1
        }
        self._virtual_ips = {
            strip_prefix_length(item["spec"]["address"]): item for item in result.objects if item["kind"] == "VirtualIP"
        }

    def translate(self) -> None:
        """Translate all virtual servers or, if one cannot be translated, leave them all to keepalived.

        Two load balancer managers would undo each other's changes.
        """
        reason = next(
            (
                msg("importer.message_at_line", "line {line}: {message}", line=entry.line, message=reason)
                for entry in self._servers
                if (reason := self._unsupported_reason(entry))
            ),
            "",
        )
        frontends = [frontend for server in self._servers for frontend in (() if reason else self._frontends(server))]
        for address in self._virtual_ips if not reason else ():
            if sum(frontend[0] == address for frontend in frontends) > MAX_BALANCERS_PER_ADDRESS:
                reason = msg(
                    "keepalived.too_many_ports",
                    "{address} has more than {limit} ports",
                    address=address,
                    limit=MAX_BALANCERS_PER_ADDRESS,
                )
        if reason:
            self._keep_keepalived_as_balancer(reason)
            return
        for entry in self._server_groups.values():
            self._settings.mark_block_used(entry)
        for server in self._servers:
            self._settings.mark_used(server)
            if self._is_local_health_check(server):
                self._add_monitor(server)
                continue
            spec = self._balancer_spec(server)
            for address, port in self._frontends(server):
                self._add_balancer(address, port, spec)

    # ------------------------------------------------------------ analysis
    def _frontends(self, server: ConfigEntry) -> list[tuple[str, int]]:
        """Return the addresses and ports of a virtual server, omitting addresses that belong to no group."""
        word_lists = [server.words[1:]]
        if server.words[1:2] == ("group",):
            word_lists = (
                [line.words for line in self._server_groups[server.words[2]].children]
                if self._has_server_group(server)
                else []
            )
        endpoints = [_parse_endpoint(words) for words in word_lists]
        return (
            [endpoint for endpoint in endpoints if endpoint[0] in self._virtual_ips and endpoint[1]]
            if all(endpoints)
            else []
        )

    def _has_server_group(self, server: ConfigEntry) -> bool:
        return len(server.words) > 2 and server.words[2] in self._server_groups

    def _unsupported_reason(self, server: ConfigEntry) -> str:
        """Return the reason why a virtual server cannot become a ``LoadBalancer``, or "" if it can."""
        value = self._non_consuming_reader(server)
        expected_count = (
            len(self._server_groups[server.words[2]].children)
            if server.words[1:2] == ("group",) and self._has_server_group(server)
            else 1
        )
        frontends = self._frontends(server)
        if len(frontends) != expected_count or not frontends or len({*frontends}) != expected_count:
            return msg(
                "keepalived.frontend_not_in_instance",
                "the virtual server needs a port and an address of a vrrp_instance",
            )
        if value(("protocol",), "TCP").upper() not in ("TCP", "UDP"):
            return msg("keepalived.unsupported_protocol", "the protocol is neither TCP nor UDP")
        if value(_SCHEDULER_KEYS, "wlc") not in SCHEDULERS or value(_FORWARDING_KEYS, "NAT").upper() not in FORWARDING:
            return msg("keepalived.unknown_algorithm", "unknown lb_algo or lb_kind")
        backends = [
            _parse_endpoint(real.words[1:], port) for real in _real_servers(server) for _, port in frontends[:1]
        ]
        versions = {":" in endpoint[0] for endpoint in [*backends, *frontends]}
        if (
            not backends
            or not all(endpoint[0] for endpoint in backends)
            or len(versions) > 1
            or len({*backends}) < len(backends)
        ):
            return msg("keepalived.invalid_real_servers", "the real servers cannot be parsed")
        is_direct = value(_FORWARDING_KEYS, "NAT").upper() != "NAT"
        if is_direct and any(port != frontend[1] for _, port in backends for frontend in frontends):
            return msg("keepalived.port_needs_nat", "the real servers use a different port, which requires lb_kind NAT")
        return (
            ""
            if {endpoint[0] for endpoint in backends}.isdisjoint(frontend[0] for frontend in frontends)
            else msg("keepalived.server_is_own_backend", "a real server has the address of the virtual server")
        )

    @staticmethod
    def _non_consuming_reader(block: ConfigEntry) -> Any:
        """Return a function that reads a setting of ``block`` without marking it as used."""

        def value(names: Sequence[str], default: str) -> str:
            values = [entry.words[1] for entry in block.children if entry.name in names and len(entry.words) > 1]
            return values[-1] if values else default

        return value

    def _is_local_health_check(self, server: ConfigEntry) -> bool:
        """Recognize a virtual server that is only a health check: each node's file names that node as the only real
        server, and ``notify_down`` stops keepalived. A LoadBalancer would send all clients to the first node."""
        reals, frontends = _real_servers(server), self._frontends(server)
        if (
            len(reals) != 1
            or len(frontends) != 1
            or self._non_consuming_reader(server)(("protocol",), "TCP").upper() != "TCP"
        ):
            return False
        setting = next((entry for entry in reals[0].children if entry.name == "notify_down"), None)
        if setting is None or _parse_endpoint(reals[0].words[1:], frontends[0][1])[1] != frontends[0][1]:
            return False
        inspection = stop_script_detection.inspect_command(
            script_setting_parser.parse_script(setting).command, self._read_script
        )
        return inspection.stops_keepalived or bool(inspection.unreadable)

    # ------------------------------------------------------------ translation
    def _add_monitor(self, server: ConfigEntry) -> None:
        """Add a ``Monitor`` for a virtual server that only checks the local node."""
        ((address, port),), (real,) = self._frontends(server), _real_servers(server)
        interval = self._settings.consume_duration(server, "delay_loop", minimum=0.2)
        for name in (*_SCHEDULER_KEYS, *_FORWARDING_KEYS, "protocol", "persistence_timeout"):
            self._settings.consume_last(server, name)
        self._settings.consume_last(real, "notify_down")
        check = self._backend_spec(server, real, interval).get("check", {})
        spec = {key: check[key] for key in ("interval", "timeout", "failures") if key in check}
        check_port = check.get("port", port)
        if "script" in check:
            spec["script"] = check["script"]
        elif (http := check.get("http")) is not None:
            url = f"{'https' if http.get('tls') else 'http'}://127.0.0.1:{check_port}{http.get('path', '/')}"
            spec["http"] = {
                "url": url,
                "statuses": http.get("statuses", []),
                **({"insecure": True} if http.get("tls") else {}),
            }
        else:
            spec["tcp"] = {"port": check_port, **check.get("tcp", {})}
        group = self._virtual_ips[address]["metadata"]["group"]
        # keepalived stayed stopped after such a failure, so the address never returned by itself.
        next(obj for obj in self._result.objects if obj["metadata"] == {"name": group})["spec"].pop("failover", None)
        self._result.add_object("Monitor", f"port-{port}", {**spec, "on": "All", "action": "Failover"}, group)
        self._result.record_behavior_difference(
            msg(
                "keepalived.local_health_check",
                "the only real server, {server}, has a notify_down and is assumed to be this node, so a "
                "Monitor checks each node's own service and no LoadBalancer is created; the service must "
                "listen on {address} and 127.0.0.1. If it is another machine, remove notify_down and import "
                "again",
                server=real.words[1],
                address=address,
            ),
            server.line,
        )

    def _add_balancer(self, address: str, port: int, spec: Mapping[str, object]) -> None:
        ip = self._virtual_ips[address]
        protocol = f"{spec['protocol']}-".lower() if "protocol" in spec else ""
        name = to_dns_label(f"balancer-{protocol}{port}", "balancer")
        resource_name = self._result.add_object(
            "LoadBalancer", name, {"address": address, "port": port, **spec}, ip["metadata"]["group"]
        )
        ip["spec"]["after"] = [*ip["spec"].get("after", ()), resource_name]

    def _balancer_spec(self, server: ConfigEntry) -> dict[str, object]:
        value, spec = self._settings.consume_value, dict[str, object]()
        if value(server, "protocol").upper() == "UDP":
            spec["protocol"] = "UDP"
        scheduler = value(server, *_SCHEDULER_KEYS) or "wlc"
        spec["scheduler"] = scheduler
        if scheduler not in ("mh", "sh"):
            self._result.record_behavior_difference(
                msg("keepalived.suggest_mh", "with scheduler: mh, open connections would survive a failover"),
                server.line,
            )
        spec["forwarding"] = FORWARDING[(value(server, *_FORWARDING_KEYS) or "NAT").upper()]
        if persistence := self._settings.consume_last(server, "persistence_timeout"):
            time = "360s"
            if len(persistence.words) > 1:
                time = self._settings.consume_duration(server, "persistence_timeout", minimum=1, maximum=604_800)
            if time:
                spec["persistence"] = f"{round(float(time[:-1]))}s"
        interval = self._settings.consume_duration(server, "delay_loop", minimum=0.2)
        backends = [self._backend_spec(server, item, interval) for item in _real_servers(server)]
        checks = [item.pop("check", {}) for item in backends]
        if checks[0] and all(check == checks[0] for check in checks):
            spec["check"] = checks[0]
        else:
            backends = [
                {**item, **({"check": check} if check else {})} for item, check in zip(backends, checks, strict=True)
            ]
        return {**spec, "servers": backends}

    def _backend_spec(self, virtual_server: ConfigEntry, real: ConfigEntry, interval: str) -> dict[str, Any]:
        """Return the spec of a real server, including its check."""
        settings = self._settings
        settings.mark_used(real)
        address, port = _parse_endpoint(real.words[1:], -1)
        spec: dict[str, Any] = {"address": address, **({"port": port} if port > 0 else {})}
        weight = settings.consume_value(real, "weight")
        if weight == "0":
            spec["drain"] = True
        elif weight.isdecimal() and int(weight) <= 65535:
            spec["weight"] = int(weight)
        elif weight:
            settings.mark_untranslated(
                real, msg("keepalived.invalid_weight", "{weight!r} is not a valid weight", weight=weight[:20])
            )
        checks = [entry for entry in real.children if entry.name in CHECK_BLOCKS]
        for extra in checks[1:]:
            settings.mark_block_untranslated(
                extra,
                msg("keepalived.extra_check", "a server can have only one check; write a script that performs both"),
            )
        retries = next(
            (
                text
                for block in (*checks[:1], real, virtual_server)
                if (text := settings.consume_value(block, *_RETRY_KEYS))
            ),
            "",
        )
        check: dict[str, object] = {"interval": interval} if interval else {}
        if retries.isdecimal() and int(retries) < 1000:
            check["failures"] = int(retries) + 1
        if checks:
            check |= self._health_check_spec(settings.mark_used(checks[0]))
            if not {"interval", "timeout"} <= check.keys():
                self._result.record_behavior_difference(
                    msg(
                        "keepalived.check_defaults",
                        "without delay_loop or a timeout, a check gets the shorter default of hasys",
                    ),
                    checks[0].line,
                )
        return {**spec, "check": check} if check else spec

    def _health_check_spec(self, checker: ConfigEntry) -> dict[str, object]:
        settings, spec = self._settings, dict[str, object]()
        if timeout := settings.consume_duration(checker, "connect_timeout", "misc_timeout", minimum=0.1):
            spec["timeout"] = timeout
        port = settings.consume_value(checker, "connect_port")
        if port.isdecimal() and 0 < int(port) < 65536:
            spec["port"] = int(port)
        match checker.name:
            case "TCP_CHECK":
                spec["tcp"] = {}
            case "SMTP_CHECK":
                spec["tcp"] = {"expect": "220"}
            case "HTTP_GET" | "SSL_GET":
                spec["http"] = self._http_check_spec(checker)
            case "MISC_CHECK":
                spec |= self._script_check_spec(checker)
            case _:
                settings.mark_untranslated(
                    checker,
                    msg("keepalived.check_replaced", "replaced by a port check or a ping; use a script to check more"),
                )
        return spec

    def _http_check_spec(self, checker: ConfigEntry) -> dict[str, object]:
        settings, spec = self._settings, dict[str, object]()
        urls = [entry for entry in checker.children if entry.name == "url"]
        for extra in urls[1:]:
            settings.mark_block_untranslated(
                extra, msg("keepalived.extra_url", "only one URL is requested; use a script to request more")
            )
        for url in urls[:1]:
            settings.mark_used(url)
            path = settings.consume_value(url, "path")
            if path.startswith("/") and len(path) < 2048:
                spec["path"] = path
            spec["statuses"] = self._accepted_statuses(url)
        return {**spec, **({"tls": True} if checker.name == "SSL_GET" else {})}

    def _accepted_statuses(self, url: ConfigEntry) -> list[int]:
        """Return the union of all ``status_code`` lines, each of which lists statuses and ranges."""
        accepted = set[int]()
        for setting in (self._settings.mark_used(entry) for entry in url.children if entry.name == "status_code"):
            combined = accepted.union(*map(_parse_statuses, setting.words[1:]))
            if len(setting.words) < 2 or not all(map(_parse_statuses, setting.words[1:])):
                self._settings.mark_untranslated(
                    setting,
                    msg(
                        "keepalived.invalid_statuses",
                        "expected status codes from 100 to 599, or ranges such as 200-299",
                    ),
                )
            elif len(_limit_statuses(combined)) > _MAX_STATUSES:
                self._settings.mark_untranslated(
                    setting,
                    msg(
                        "keepalived.too_many_statuses",
                        "a check accepts at most {limit} status codes",
                        limit=_MAX_STATUSES,
                    ),
                )
            else:
                accepted = combined
        return _limit_statuses(accepted or _parse_statuses(_DEFAULT_STATUSES))

    def _script_check_spec(self, checker: ConfigEntry) -> dict[str, object]:
        path, user = (
            self._settings.consume_last(checker, "misc_path"),
            self._settings.consume_value(checker, "user") or self._user,
        )
        script = (
            script_setting_parser.parse_script(path, user, accepts_user=False)
            if path is not None
            else script_setting_parser.Script(error=msg("keepalived.script_missing", "no script is specified"))
        )
        if script.error:
            self._settings.mark_untranslated(path or checker, script.error)
            return {}
        for note in script.notes:
            self._result.record_behavior_difference(note, checker.line)
        return {"script": script.to_spec()}

    # ------------------------------------------------------------ fallback
    def _keep_keepalived_as_balancer(self, reason: str) -> None:
        """Keep keepalived as the load balancer, running as an application of the group that has the addresses."""
        server_groups = self._settings.top_level_blocks("virtual_server_group")
        word_lists = [*(server.words[1:2] for server in self._servers)]
        word_lists += [line.words[:1] for item in server_groups for line in item.children]
        owners = {address: item["metadata"]["group"] for address, item in self._virtual_ips.items()}
        groups = {owners[address] for words in word_lists for address in words if address in owners}
        groups = groups or {item["metadata"]["name"] for item in self._result.objects if item["kind"] == "Group"}
        if len(groups) != 1:
            return
        (group,) = groups
        for server in self._servers + server_groups:
            self._settings.mark_block_used(server)
        ip_metadata = [item["metadata"] for item in self._virtual_ips.values()]
        addresses = [metadata["name"] for metadata in ip_metadata if metadata["group"] == group][-64:]
        after = {"after": addresses} if addresses else {}
        self._result.add_object(
            "Application", "load-balancer", {"run": {"command": KEEPALIVED_CHECKER_COMMAND}, **after}, group
        )
        self._result.record_behavior_difference(
            msg(
                "keepalived.balancing_kept",
                t"keepalived continues to balance the load, as an application of the group on its Active node, "
                t"where it reads its virtual servers from /etc/keepalived/keepalived.conf. They cannot be "
                t"converted to a LoadBalancer: {reason}",
            ),
            self._servers[0].line,
        )


def _parse_statuses(word: str) -> set[int]:
    """Return the HTTP status codes in a word such as ``200`` or ``401-403``, and none for any other word."""
    match = _STATUS_RANGE.fullmatch(word)
    return set(range(int(match[1]), int(match[2] or match[1]) + 1)) if match else set()


def _limit_statuses(statuses: set[int]) -> list[int]:
    """Sort the accepted HTTP status codes. If a health check cannot list them all, keep those that HTTP defines."""
    defined = statuses & set(map(int, HTTPStatus))
    return sorted(defined if len(statuses) > _MAX_STATUSES and defined else statuses)


def _real_servers(server: ConfigEntry) -> list[ConfigEntry]:
    return [entry for entry in server.children if entry.name == "real_server"]


def _parse_endpoint(words: Sequence[str], default_port: int = 0) -> tuple[str, int]:
    """Return the address and port in ``words``, or ``("", 0)`` if they are invalid."""
    port = words[1] if len(words) > 1 else ""
    try:
        address = str(ipaddress.ip_address(words[0] if words else ""))
    except ValueError:
        return "", 0
    if port and not (port.isascii() and port.isdecimal() and int(port[:6]) < 65536):
        return "", 0
    return address, int(port or 0) or default_port
