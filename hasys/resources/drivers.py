"""Which driver serves which kind."""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

from hasys.api.schema.addresses import gets
from hasys.api.schema.kinds import Resource
from hasys.model.farms import is_seat
from hasys.quarantine import Quarantine
from hasys.resources.addresses import Addresses
from hasys.resources.announce import Announcer
from hasys.resources.application import application, database
from hasys.resources.cgroup import AGENT, GROUPS, Cgroup, WithOthers
from hasys.resources.command import Command
from hasys.resources.config_file import ConfigFile
from hasys.resources.delay import Delay
from hasys.resources.dns_name import DnsName, Lead
from hasys.resources.drbd import Drbd
from hasys.resources.elsewhere import Elsewhere
from hasys.resources.farm_ip import Farm, SeatIP
from hasys.resources.ipvs import Ipvs, Kernel
from hasys.resources.load_balancer import LoadBalancer, Look
from hasys.resources.mounts import Mounts
from hasys.resources.output import Outputs
from hasys.resources.port import Driver, Surroundings, Temporary
from hasys.resources.postgresql import Kept, PostgreSQL
from hasys.resources.records import Records
from hasys.resources.replicated_directory import Kept as Worker
from hasys.resources.replicated_directory import ReplicatedDirectory
from hasys.resources.replicated_volume import Replica
from hasys.resources.service import Home
from hasys.resources.share import share
from hasys.resources.shared_disk import SharedDisk
from hasys.resources.systemctl import Systemctl
from hasys.resources.systemd_unit import systemd_unit
from hasys.resources.virtual_ip import UNHEARD, Defended, VirtualIP
from hasys.resources.whole import Ledger, Whole
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb


async def _nowhere(edited: api_pb2.SaveFileRequest) -> None:
    raise Temporary("no store")


async def _well() -> str:
    return ""


@dataclass(frozen=True, slots=True)
class Drivers:
    """Makes drivers; holds what they share. ``base`` is the directory of this node's cgroups."""

    base: Cgroup
    addresses: Addresses
    records: Records
    outputs: Outputs
    mounts: Mounts
    systemctl: Systemctl
    copy: Callable[[pb.PostgreSQL], Kept]
    """This node's copy of a database."""
    worker: Callable[[pb.ReplicatedDirectory], Worker]
    """Of the group's directories."""
    defended: Defended = UNHEARD
    announcer: Announcer = field(default_factory=Announcer)
    drbd: Drbd = field(default_factory=Drbd)
    conflict: Callable[[pb.VirtualIP], str] = lambda resource: ""
    """Why an address is not ours to have; "" when it is."""
    farm: Callable[[str], Farm | None] = lambda group: None
    """Of a farm and of its seats; None: one node runs the group."""
    ledger: Callable[[pb.ReplicatedVolume], Ledger] | None = None
    """Which copies of a volume are whole, as the store knows it."""

    save_file: Callable[[api_pb2.SaveFileRequest], Awaitable[None]] = _nowhere
    """Puts the text of a ConfigFile into the store. Raises ``HasysError``."""

    quarantine: Quarantine | None = None
    """Records the edited files that a ConfigFile replaces."""

    server: Callable[[pb.LoadBalancer, pb.RealServer], Look] = lambda balancer, server: _well
    """What looks at a server behind a balancer."""
    ipvs: Ipvs = field(default_factory=Kernel)
    lead: Callable[[pb.DnsName], Lead] = lambda name: Lead((), 0)
    """Where the name should lead while its group is here."""

    def make(self, resource: Resource, around: Surroundings) -> Driver:
        match resource:
            case pb.VirtualIP():
                return self._virtual_ip(resource, around)
            case pb.Application():
                return application(around, resource.spec, self._home(around, resource.spec.runs_in))
            case pb.Database():
                return database(around, resource.spec, self._home(around, resource.spec.runs_in))
            case pb.CommandStep():
                return Command(around, resource.spec, self._home(around))
            case pb.SystemdUnit():
                return systemd_unit(around, resource.spec, self._home(around), self.base.path.parent, self.systemctl)
            case pb.SharedDisk():
                return SharedDisk(around, resource.spec, self._home(around), self.mounts)
            case pb.ReplicatedVolume():
                whole = self.ledger and Whole(around.place, resource.metadata.uid, self.ledger(resource))
                replica = Replica(around, resource.spec, self.drbd, whole)
                return SharedDisk(around, resource.spec, self._home(around), self.mounts, replica)
            case pb.PostgreSQL():
                return PostgreSQL(around, resource.spec, self._home(around), self.copy(resource))
            case pb.ReplicatedDirectory():
                return ReplicatedDirectory(around, resource.spec, self._home(around), self.worker(resource))
            case pb.ConfigFile():
                return ConfigFile(around, resource, self._home(around), self.save_file, self.quarantine)
            case pb.Share():
                return share(around, resource)
            case pb.LoadBalancer():
                look = functools.partial(self.server, resource)
                return LoadBalancer(around, resource.spec, self.ipvs, look, self.records, resource.status.servers)
            case pb.DnsName():
                return DnsName(around, resource.spec, self._home(around), functools.partial(self.lead, resource))
            case pb.Delay():
                return Delay(around, resource.spec, self.records)

    def _virtual_ip(self, resource: pb.VirtualIP, around: Surroundings) -> Driver:
        if not gets(resource.spec, around.place.node):
            return Elsewhere(around, resource.spec.nodes)
        refusal, farm = functools.partial(self.conflict, resource), self.farm(around.place.group)
        if farm is not None and is_seat(around.place.group):
            return SeatIP(around, resource.spec, self.addresses, farm, refusal)
        send, relay, first = self.announcer.send, farm is not None, not resource.status.node
        return VirtualIP(
            around, resource.spec, self.addresses, send, self.defended, refusal, relay=relay, first_start=first
        )

    def _home(self, around: Surroundings, runs_in: Iterable[str] = ()) -> Home:
        place, base = around.place, self.base.path
        others = tuple(f"{base.parent}/{other.strip('/')}" for other in runs_in)
        return Home(
            place,
            cgroup=WithOthers(base / GROUPS / place.group / place.name, others),
            helpers=Cgroup(base / AGENT / f"{place.group}.{place.name}"),
            records=self.records,
            outputs=self.outputs,
        )
