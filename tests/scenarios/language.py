"""The scenario language. A block consists of commands, a line of dashes, and the output that the commands produce.

::

    # what this shows
    cluster n1 n2 w:Witness
    group web n1:100 n2:50 with web-ip web-app
    advance 1s
    ----
    0.09  event NodeReady: n1 is ready
    ...

Each line holds one command:

- Objects: ``cluster``, ``group``, ``nodes of GROUP NODE:PRIO...``, ``was GROUP NODE@EPOCH``, ``delete GROUP``,
  ``replicas GROUP PRIMARY [SYNC_STANDBY]``
- Placement rules: ``rules of GROUP [with=GROUP] [apart=GROUPS] [prefer=GROUPS] [avoid=GROUPS]``
- Farms: ``farm NAME NODE[:WEIGHT]... [drain=TIME] [needs=GROUP] with RESOURCE...``, ``weights of FARM
  NODE:WEIGHT...``, ``clients FARM``
- Time: ``advance TIME``
- Nodes: ``power-off|power-on|isolate|drop-incoming|heal|freeze NODE``, ``watchdog NODE TIME``,
  ``kill-agent|start-agent NODE``, ``disarm NODE``, ``fill|free disk of NODE``
- Networks: ``disconnect|reconnect NODE at ADDRESS``,
  ``network NODE link|silent|gateway|unsteady|healthy [probed MEMBER...] [gateway]`` (sets the state of eth0)
- Resources: ``break RESOURCE on NODE: MESSAGE``, ``hang|repair RESOURCE on NODE``,
  ``block-stop|unblock-stop RESOURCE on NODE``
- Preconditions: ``precondition GROUP on NODE fails: MESSAGE``, ``precondition GROUP on NODE passes``
- The store: ``lose leader|quorum``, ``regain quorum``
- Operations: ``do OPERATION [GROUP] [to|on NODE] [as ROLE] [step RESOURCE] [accepting loss] [because MESSAGE]``
- Queries: ``what-if lose|unplug NODE``, ``what-if OPERATION ...`` (same arguments as ``do``), ``show``
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.model.cluster_view import (
    Candidate,
    FailoverLimit,
    Group,
    Operation,
    OperationType,
    PlacementRules,
    Resource,
    Role,
)
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.network_faults import FaultLevel, InterfaceFault, InterfaceLossPolicy
from hasys.model.placement_records import Assignment, GroupRecord, Phase
from hasys.placement import what_if
from hasys.placement.displayed_node_role import role_of
from hasys.placement.farms import bucket_mask_to_percent
from hasys.placement.node_conditions import condition_of
from tests.scenarios.world import World

SEPARATOR = "----"
_NETWORK_MESSAGES = {
    "link": "eth0 has no carrier",
    "silent": "no response on eth0",
    "gateway": "the gateway does not respond on eth0",
    "unsteady": "eth0 has just recovered",
}
OPERATIONS = {t.value.lower(): t for t in OperationType} | {"fence-confirm": OperationType.FENCE_CONFIRM}


@dataclass
class Block:
    """The commands of one block, including comments, and the output below them."""

    commands: list[str]
    output: list[str]


def parse(text: str) -> list[Block]:
    """Split a scenario file into blocks at its empty lines."""
    blocks = []
    for chunk in text.strip().split("\n\n"):
        lines = chunk.split("\n")
        separator_index = lines.index(SEPARATOR) if SEPARATOR in lines else len(lines)
        blocks.append(Block(lines[:separator_index], lines[separator_index + 1 :]))
    return blocks


def render(blocks: list[Block]) -> str:
    return "\n\n".join("\n".join([*b.commands, SEPARATOR, *b.output]) for b in blocks) + "\n"


def run_scenario(path: Path) -> str:
    """Run a scenario file and return its text with the actual output in each block."""
    blocks = parse(path.read_text())
    interpreter = Interpreter()
    for block in blocks:
        for line in block.commands:
            if line and not line.startswith("#"):
                interpreter.execute(line)
        block.output = interpreter.take_output()
    return render(blocks)


class Interpreter:
    """Executes scenario commands on one simulated cluster.

    The command ``power-off`` is handled by the method ``_power_off``, and likewise for every other command.
    """

    def __init__(self) -> None:
        self._world: World | None = None
        self._serial = 0

    @property
    def world(self) -> World:
        assert self._world is not None, "begin with: cluster n1 n2 w:Witness"
        return self._world

    def take_output(self) -> list[str]:
        lines, self.world.output = self.world.output, []
        return lines

    def execute(self, line: str) -> None:
        args = line.split()
        handler: Callable[[list[str], str], None] = getattr(self, "_" + args[0].replace("-", "_"))
        handler(args[1:], line)

    # ------------------------------------------------------------ Cluster objects
    def _cluster(self, args: list[str], line: str) -> None:
        members = {}
        for word in args:
            name, _, role = word.partition(":")
            if word != "by-tokens":
                members[name] = Role(role or "Voter")
        self._world = World(members, uses_tokens="by-tokens" in args)

    def _group(self, args: list[str], line: str) -> None:
        name = args[0]
        with_index = args.index("with") if "with" in args else len(args)
        candidates = []
        for word in args[1:with_index]:
            if ":" in word:
                node, _, priority = word.partition(":")
                candidates.append(Candidate(node, int(priority)))
        stops = [w for w in args[1:with_index] if w.startswith("stop=")]
        limits = [w[6:].split("/") for w in args[1:with_index] if w.startswith("limit=")]
        needs = [w[6:].split(",") for w in args[1:with_index] if w.startswith("needs=")]
        failbacks = [w for w in args[1:with_index] if w.startswith("failback=")]
        self.world.groups[name] = Group(
            name,
            tuple(candidates),
            manual="manual" in args,
            interfaces={c.node: frozenset({"eth0"}) for c in candidates},
            lost_networks=InterfaceLossPolicy.NEVER if "net=Never" in args else InterfaceLossPolicy.ANY,
            needs_gateway="gateway=Ignore" not in args,
            stop_timeout=parse_duration(stops[0][5:]) if stops else 60.0,
            limit=FailoverLimit(int(limits[0][0]), parse_duration(limits[0][1]), parse_duration(limits[0][2]))
            if limits
            else None,
            failback=parse_duration(failbacks[0][9:]) if failbacks else None,
            reboots="reboots" in args,
            needs=tuple(needs[0]) if needs else (),
            resources=tuple(
                Resource("Application", word.rstrip("~"), essential=not word.endswith("~"))
                for word in args[with_index + 1 :]
            ),
        )
        self.world.request_reconcile()

    def _rules(self, args: list[str], line: str) -> None:
        names = {key: tuple(value.split(",")) for key, _, value in (word.partition("=") for word in args[2:])}
        apart, prefer, avoid = (names.get(key, ()) for key in ("apart", "prefer", "avoid"))
        rules = PlacementRules("".join(names.get("with", ())), apart, prefer, avoid)
        self.world.groups[args[1]] = replace(self.world.groups[args[1]], rules=rules)
        self.world.request_reconcile()

    def _farm(self, args: list[str], line: str) -> None:
        """Create a farm and its instances, as the store would."""
        name, with_index = args[0], args.index("with")
        weights = [word.partition(":") for word in args[1:with_index] if "=" not in word]
        drains = [parse_duration(w[6:]) for w in args[1:with_index] if w.startswith("drain=")]
        candidates = tuple(Candidate(node, weight=int(weight or 1)) for node, _, weight in weights)
        steps = [
            Resource("VirtualIP", f"{name}-ip"),
            *(Resource("Application", word) for word in args[with_index + 1 :]),
        ]
        needs = tuple(w[6:] for w in args if w.startswith("needs="))
        farm = Group(
            name, candidates, farm=True, needs=needs, drain=drains[0] if drains else 60.0, resources=tuple(steps[:1])
        )
        self.world.groups[name] = replace(farm, record=GroupRecord(seed=1))
        for candidate in candidates:
            instance = Group(
                f"{name}@{candidate.node}", (Candidate(candidate.node),), owner=name, needs=needs, drain=farm.drain
            )
            self.world.groups[instance.name] = replace(instance, resources=tuple(steps))
        self.world.request_reconcile()

    def _weights(self, args: list[str], line: str) -> None:
        pairs = [word.partition(":") for word in args[2:]]
        candidates = tuple(Candidate(node, weight=int(weight)) for node, _, weight in pairs)
        self.world.groups[args[1]] = replace(self.world.groups[args[1]], candidates=candidates)
        self.world.request_reconcile()

    def _clients(self, args: list[str], line: str) -> None:
        """Print the share of the farm's clients that each node serves."""
        parts = (
            f"{node} {bucket_mask_to_percent(buckets)} %" for node, buckets in self.world.open_buckets(args[0]).items()
        )
        self.world.log(f"clients of {args[0]}: {', '.join(parts)}")

    def _replicas(self, args: list[str], line: str) -> None:
        name, primary, *sync_standby = args
        group = self.world.groups[name]
        replicas = {"db": ReplicaRecord("7001", primary, group.assignment.epoch, *sync_standby)}
        self.world.groups[name] = replace(group, record=replace(group.record, copies=replicas))
        self.world.request_reconcile()

    def _nodes(self, args: list[str], line: str) -> None:
        pairs = [word.partition(":") for word in args[2:]]
        candidates = tuple(Candidate(node, int(priority)) for node, _, priority in pairs)
        self.world.groups[args[1]] = replace(self.world.groups[args[1]], candidates=candidates)
        self.world.request_reconcile()

    def _was(self, args: list[str], line: str) -> None:
        node, _, epoch = args[1].partition("@")
        group = self.world.groups[args[0]]
        record = GroupRecord(Assignment(node, int(epoch), cause="before"), Phase.RUNNING)
        self.world.groups[args[0]] = replace(group, record=record)

    def _delete(self, args: list[str], line: str) -> None:
        self.world.groups[args[0]] = replace(self.world.groups[args[0]], deleting=True)
        self.world.request_reconcile()

    # ------------------------------------------------------------ Time and faults
    def _advance(self, args: list[str], line: str) -> None:
        self.world.advance(parse_duration(args[0]))

    def _power_off(self, args: list[str], line: str) -> None:
        self.world.power_off(args[0])

    def _power_on(self, args: list[str], line: str) -> None:
        self.world.boot(args[0])

    def _freeze(self, args: list[str], line: str) -> None:
        self.world.freeze(args[0])

    def _watchdog(self, args: list[str], line: str) -> None:
        self.world.machines[args[0]].watchdog = parse_duration(args[1])

    def _isolate(self, args: list[str], line: str) -> None:
        self.world.machines[args[0]].unreachable = True

    def _drop_incoming(self, args: list[str], line: str) -> None:
        self.world.machines[args[0]].drops_incoming = True

    def _disconnect(self, args: list[str], line: str) -> None:
        self._update_unreachable(args[0], lambda cut: (*cut, args[2]))

    def _reconnect(self, args: list[str], line: str) -> None:
        self._update_unreachable(args[0], lambda cut: tuple(address for address in cut if address != args[2]))

    def _update_unreachable(self, node: str, change: Callable[[tuple[str, ...]], tuple[str, ...]]) -> None:
        """Change which addresses of the node the leader's store cannot reach."""
        info = self.world.nodes[node]
        self.world.nodes[node] = replace(
            info, seen=replace(info.seen, unreachable_addresses=change(info.seen.unreachable_addresses or ()))
        )
        self.world.request_reconcile()

    def _heal(self, args: list[str], line: str) -> None:
        machine = self.world.machines[args[0]]
        machine.unreachable = machine.drops_incoming = False

    def _kill_agent(self, args: list[str], line: str) -> None:
        machine = self.world.machines[args[0]]
        machine.agent_running, machine.agent_gone_at = False, self.world.now

    def _start_agent(self, args: list[str], line: str) -> None:
        machine = self.world.machines[args[0]]
        machine.agent_running, machine.agent_gone_at = True, None

    def _disarm(self, args: list[str], line: str) -> None:
        self.world.machines[args[0]].armed = False

    def _network(self, args: list[str], line: str) -> None:
        """Set the state of eth0 as the agent detects it. The guard reports it immediately."""
        machine, kind = self.world.machines[args[0]], args[1]
        machine.networks.clear()
        if kind != "healthy":
            probed = tuple(args[3:]) if "probed" in args else ()
            members = tuple(name for name in probed if name != "gateway")
            machine.networks["eth0"] = InterfaceFault(
                "eth0", FaultLevel[kind.upper()], _NETWORK_MESSAGES[kind], members, "gateway" in probed
            )
        if machine.holder is not None:
            machine.holder.schedule.expedite(self.world.now)

    def _break(self, args: list[str], line: str) -> None:
        self.world.machines[args[2].rstrip(":")].broken[args[0]] = line.partition(": ")[2]

    def _hang(self, args: list[str], line: str) -> None:
        self.world.machines[args[2]].hanging.add(args[0])

    def _repair(self, args: list[str], line: str) -> None:
        machine = self.world.machines[args[2]]
        machine.broken.pop(args[0], None)
        machine.hanging.discard(args[0])

    def _block_stop(self, args: list[str], line: str) -> None:
        self.world.machines[args[2]].stuck.add(args[0])

    def _unblock_stop(self, args: list[str], line: str) -> None:
        self.world.machines[args[2]].stuck.discard(args[0])

    def _fill(self, args: list[str], line: str) -> None:
        self.world.machines[args[2]].disk_full = True

    def _free(self, args: list[str], line: str) -> None:
        self.world.machines[args[2]].disk_full = False

    def _precondition(self, args: list[str], line: str) -> None:
        """Set or clear a failed precondition of the group on a node, as a monitor would."""
        group, node = self.world.groups[args[0]], args[2]
        unmet = {n: reason for n, reason in group.unmet_preconditions.items() if n != node}
        if args[3] != "passes":
            unmet[node] = line.partition(": ")[2]
        self.world.groups[args[0]] = replace(group, unmet_preconditions=unmet)
        self.world.request_reconcile()

    def _lose(self, args: list[str], line: str) -> None:
        if args == ["leader"]:
            self.world.lose_leader()
        else:
            self.world.set_quorum(False)

    def _regain(self, args: list[str], line: str) -> None:
        self.world.set_quorum(True)

    # ------------------------------------------------------------ Operator commands
    def _do(self, args: list[str], line: str) -> None:
        self._serial += 1
        self.world.submit_operation(self.parse_operation(line))

    def _what_if(self, args: list[str], line: str) -> None:
        """Print the leader's prediction for a fault or an operation."""
        world, view = self.world, self.world.view()
        if args[0] == "lose":
            predictions = what_if.predict_node_loss(args[1], view)
        elif args[0] == "unplug":
            predictions = what_if.predict_link_loss((args[1], "eth0"), view)
        else:
            record, predictions = what_if.predict_operation(self.parse_operation(line), view)
            world.log(f"would be {record.state.value}" + (f": {record.message}" if record.message else ""))
        for name, prediction in predictions.items():
            location = (
                f"on {prediction.node}" + (", after a graceful stop" if prediction.is_graceful else "")
                if prediction.node
                else "nowhere"
            )
            redundancy_note = (
                f"; not redundant: {prediction.redundancy_problem}" if prediction.redundancy_problem else ""
            )
            world.log(
                f"{name} would be {location}"
                + (f": {prediction.reason}" if prediction.reason else "")
                + redundancy_note
            )

    def parse_operation(self, line: str) -> Operation:
        """Parse an operation such as ``do switchover web to n2 because of a patch``."""
        head, _, reason = line.partition(" because ")
        args = head.split()[1:]
        parts = {word: args[i + 1] for i, word in enumerate(args) if word in ("to", "on", "as", "step")}
        operation = OPERATIONS[args[0]]
        group_name = args[1] if len(args) > 1 and args[1] not in ("to", "on", "as", "step") else ""
        return Operation(
            name=f"{args[0]}-{self._serial}",
            type=operation,
            group=group_name,
            node=parts.get("to", parts.get("on", "")),
            step=parts.get("step", ""),
            role=parts.get("as", ""),
            accept_loss="accepting" in args,
            reason=reason,
        )

    def _show(self, args: list[str], line: str) -> None:
        """Print the nodes and groups as the status command would show them."""
        world, view = self.world, self.world.view()
        for name, node in view.nodes.items():
            condition = condition_of(node, view)
            world.log(f"{name}: {condition.state.value}" + (f", {condition.reason}" if condition.reason else ""))
        for name, group in view.groups.items():
            roles = ", ".join(f"{c.node} {role_of(c.node, group, view)}" for c in group.candidates)
            world.log(f"{name}: {group.phase.value}@{group.assignment.epoch}; {roles}")


def parse_duration(text: str) -> float:
    """Convert a duration such as ``500ms``, ``1.5s``, ``2m`` or ``1h`` to seconds."""
    for unit, factor in (("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3600.0)):
        if text.endswith(unit):
            return float(text[: -len(unit)]) * factor
    raise ValueError(text)
