"""Build the monitor that proves a group, from the application that runs on this machine."""

import socket
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Interface, IPv6Interface, ip_interface
from urllib.parse import urlsplit

from hasys.api.schema.monitor_validation import LOOPBACK_ADDRESS, monitor_type
from hasys.features.protect.steps.proof.activity import ActivityMeter
from hasys.features.protect.steps.proof.client_request import SHELL, examine_client
from hasys.features.protect.steps.proof.request_choice import (
    REQUEST_TIMEOUT_SECONDS,
    ProofRequest,
    RequestChooser,
    encode_url,
    port_of,
)
from hasys.features.protect.steps.proof.web_sites import WEB_SERVERS, find_web_sites
from hasys.features.protect.steps.services.processes import (
    ProcessFacts,
    find_listeners,
    inspect_processes,
    list_unit_processes,
)
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from hasys.node.address import list_local_addresses
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

INTERVAL_SECONDS = 300
"""The interval is long because a whole page can be expensive, and other monitors watch the services."""
START_SECONDS = 60
"""The time within which a started application must answer."""
_HTTP_PORTS = frozenset((80, 81, 443, 3000, 5000, 8008, 8069, 8180, 8443, 8888, 9080, 9090, 9443)).union(
    range(8000, 8005), range(8080, 8091)
)
"""Other ports get no request unless a web server has them: a printer or a log server would take it for data."""


def choose_request(
    units: Mapping[str, UnitStatus], listeners: Sequence[Listener], objects: Sequence[pb.Object], url: str
) -> ProofRequest | None:
    """Return the request for ``url``, or else the best one that can be found. Raises :class:`Refused`."""
    meter, virtual = _create_meter(units), _list_virtual_ips(objects)
    address = _choose_address(virtual)
    tcp = [listener for listener in listeners if listener.protocol == "tcp"]
    facts = {name: inspect_processes(list_unit_processes(status)) for name, status in units.items()}
    if url:
        _check_url(url, ports := {listener.port for listener in tcp})
        address = LOOPBACK_ADDRESS if is_loopback_url(url) else address
        return RequestChooser(address, ports, meter, _find_port_owners(facts, address)).examine(url)
    servers = [item for item in facts.values() if WEB_SERVERS.intersection(item.names)]
    likely = _HTTP_PORTS.union(listener.port for item in servers for listener in find_listeners(item.sockets))
    sites = find_web_sites(
        (name for item in facts.values() for name in item.names),
        (word for item in facts.values() for word in item.arguments),
    )
    names = [host for host in sites.hosts if not is_loopback_url(f"//{host}")]
    names += (f"[{item.ip}]" if item.version == 6 else str(item.ip) for item in virtual[:1])
    sites = replace(sites, hosts=tuple(dict.fromkeys((*names, socket.gethostname()))))
    ports = {listener.port for listener in tcp if not listener.is_loopback and listener.port in likely}
    return RequestChooser(address, ports, meter, _find_port_owners(facts, address)).search(sites, len(units))


def try_client(group: str, units: Mapping[str, UnitStatus], objects: Sequence[pb.Object], command: str) -> ProofRequest:
    """Return the request for a client's command. Raises :class:`Refused`."""
    address = _choose_address(_list_virtual_ips(objects))
    owners = _find_port_owners({name: inspect_processes(list_unit_processes(units[name])) for name in units}, address)
    servers = [name for name in units if name in owners.values()] or [*units] or [group]
    return examine_client(command, address, _create_meter(units), servers[-1])


def _create_meter(units: Mapping[str, UnitStatus]) -> ActivityMeter:
    return ActivityMeter({name: partial(list_unit_processes, status) for name, status in units.items()})


def _list_virtual_ips(objects: Sequence[pb.Object]) -> list[IPv4Interface | IPv6Interface]:
    return [ip_interface(obj.virtual_ip.spec.address) for obj in objects if obj.HasField("virtual_ip")]


def _choose_address(virtual: Sequence[IPv4Interface | IPv6Interface]) -> str:
    """Access rules and virtual hosts treat the machine's own address like the virtual IP, and unlike loopback."""
    local = [ip_interface(address).ip for address in list_local_addresses()]
    nearby = sorted(local, key=lambda ip: [(ip != item.ip, ip not in item.network) for item in virtual])
    return str(nearby[0]) if virtual and nearby else LOOPBACK_ADDRESS


def _find_port_owners(facts: Mapping[str, ProcessFacts], address: str) -> dict[int, str]:
    """Return the unit that accepts the connections to each TCP port of an address."""
    return {
        listener.port: unit
        for unit, item in facts.items()
        for listener in find_listeners(item.sockets)
        if listener.protocol == "tcp" and (listener.is_wildcard or listener.host == address)
    }


def is_loopback_url(url: str) -> bool:
    return urlsplit(url).hostname in ("localhost", LOOPBACK_ADDRESS)


def _check_url(url: str, ports: set[int]) -> None:
    try:
        parts, port = urlsplit(encode_url(url)), port_of(url)
        is_valid = parts.scheme in ("http", "https") and parts.hostname and "@" not in parts.netloc
    except ValueError:
        is_valid = False
    if not is_valid:
        raise Refused(
            msg(
                "proof.url_invalid",
                "--url must be an HTTP or HTTPS URL without a password, such as http://shop.example/login",
            )
        )
    if port not in ports:
        raise Refused(
            msg(
                "proof.url_foreign_port",
                "the application does not listen on port {port} of --url; its TCP ports: {ports}",
                port=port, ports=", ".join(map(str, sorted(ports))) or "-",
            )
        )  # fmt: skip


def build_monitor(
    group: str, objects: Sequence[pb.Object], request: ProofRequest | None, *, automatic: bool
) -> pb.Monitor | None:
    """Return the monitor, or None if the group has nothing to check."""
    if request is None:
        spec = _repeat_own_check(objects)
    elif request.command:
        has_address = bool(_list_virtual_ips(objects))
        script = mpb.ScriptMonitor(
            command=[*SHELL, request.command], env={} if has_address else {"HASYS_ADDRESS": LOOPBACK_ADDRESS}
        )
        spec = mpb.MonitorSpec(script=script, at_virtual_ip=has_address)
    else:
        # The certificate is not the subject of the proof, and may come from a CA that only the clients know.
        check = mpb.HttpMonitor(
            url=request.url, statuses=[request.status], contains=request.contains,
            insecure=request.url.startswith("https:"),
        )  # fmt: skip
        spec = mpb.MonitorSpec(http=check, at_virtual_ip=not is_loopback_url(request.url))
    if spec is None:
        return None
    spec.proof.CopyFrom(mpb.ProofSettings(reaches=request.reaches if request else (), automatic=automatic))
    spec.interval.FromSeconds(INTERVAL_SECONDS)
    spec.start_delay.FromSeconds(START_SECONDS)
    spec.timeout.FromSeconds(int(REQUEST_TIMEOUT_SECONDS))
    return pb.Monitor(metadata=pb.Metadata(name=f"{group[:57]}-proof", group=group), spec=spec)


def _repeat_own_check(objects: Sequence[pb.Object]) -> mpb.MonitorSpec | None:
    for spec in (obj.monitor.spec for obj in objects if obj.monitor.metadata.name.endswith("-answers")):
        if (kind := monitor_type(spec)) in ("tcp", "http", "script", "process"):
            return mpb.MonitorSpec(at_virtual_ip=spec.at_virtual_ip, **{kind: getattr(spec, kind)})
    if units := [obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")]:
        return mpb.MonitorSpec(service=mpb.ServiceMonitor(unit=units[-1]))
    if any(obj.HasField("postgresql") for obj in objects):
        return mpb.MonitorSpec(process=mpb.ProcessMonitor(names=["postgres"]))
    return None
