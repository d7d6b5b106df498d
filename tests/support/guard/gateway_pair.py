"""A guard under the ``gateway`` policy, with a scripted peer and router."""

import itertools

from hasys.guard.fence_plan_entries import AddressEntry
from hasys.guard.gateway import GatewayDependencies
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState
from hasys.lease.gateway_lease import PairLease
from hasys.lease.gateway_rights import GatewayRights
from hasys.lease.gateway_wire import GatewayCodec, GroupState, Heartbeat, group_key
from hasys.lease.sole_owner_records import RecordFile, SoleOwnerRecords
from tests.support.guard.fakes import KEY, TIMING, FakeFileWriter, GuardHarness

ROUTER = bytes.fromhex("020000000001")


class Pair(GuardHarness):
    """The guard of n1, which runs ``web`` and ``db``. The peer answers every heartbeat and wants only ``web``."""

    router_mac, problem, forwarded_heartbeats, is_forwarding = ROUTER, "", 0, True

    def __init__(self):
        self.records_file = FakeFileWriter()
        self.peer_groups = {"web": GroupState.WANTED}
        self.peer_codec, self.is_peer_up, self.can_send, self.echoes = (
            GatewayCodec("demo", "n2", "n1", KEY),
            True,
            True,
            0,
        )
        self._peer_seqs, nonces = itertools.count(1), itertools.count(1)
        super().__init__(
            PersistentState(agent=AgentProcess(7, 99, "/cg/agent")),
            disk=FakeFileWriter(),
            policy="gateway",
            mode="required",
            make_gateway=lambda holder: GatewayDependencies(
                GatewayRights(holder, "n2", PairLease(TIMING.ttl, nonces.__next__), SoleOwnerRecords(RecordFile()), 0),
                GatewayCodec("demo", "n1", "n2", KEY),
                self,
                "192.0.2.1",
                self.records_file,
            ),
        )
        self.guard.start()
        self.guard.agent_connected = True
        for index, group in enumerate(("web", "db")):
            self.guard.plan(Plan(group, 1, 1, (AddressEntry("eth0", f"192.0.2.10{index}", f"{group}-ip"),)))
        self.advance(2 * TIMING.ttl, web=(1, 1), db=(1, 1))
        self.gateway = self.guard.gateway

    def open(self, on_datagram):
        self.deliver = lambda delay, data: self.loop.call_at(self.loop.time + delay, lambda: on_datagram(data))

    def maintain(self, now, *, may_change_router):
        pass

    def send_to_peer(self, payload):
        self.last_heartbeat = GatewayCodec("demo", "n2", "n1", KEY).decode(payload)
        if self.is_peer_up:
            self.forwarded_heartbeats += self.is_forwarding
            nonce, seq = self.last_heartbeat.nonce, next(self._peer_seqs)
            groups = {group_key(group): state for group, state in self.peer_groups.items()}
            answer = Heartbeat(1, seq, seq, nonce, nonce, TIMING.ttl, ROUTER, True, True, groups)
            self.deliver(0.002, self.peer_codec.encode_heartbeat(answer))
        return self.can_send

    def send_to_self(self, payload):
        self.echoes += 1
        self.deliver(0.001, payload)

    def advance_without_leader(self, seconds):
        for _ in range(round(seconds / 0.02)):
            self.guard.agent_seen_at = self.loop.time
            self.loop.advance(0.02)
