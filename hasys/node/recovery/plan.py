"""The input and the result of the diagnosis of ``hasys recover``. The values of the enums appear in its JSON."""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from hasys.api.schema.competing_survivors import describe_data_time
from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import describe_time
from hasys.model.placement_records import Phase
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

SERVING_PHASES = (Phase.RUNNING, Phase.DEGRADED)


class Action(StrEnum):
    """A mechanism that can bring a service back."""

    START_HASYS = "StartHasys"
    FINISH_COMMAND = "FinishCommand"
    END_MAINTENANCE = "EndMaintenance"
    UNDRAIN = "Undrain"
    START = "Start"
    RETRY = "Retry"
    SWITCHOVER = "Switchover"
    CONFIRM_SITE = "ConfirmSite"
    CONFIRM_OFF = "FenceConfirm"
    FAILOVER = "Failover"
    CONTINUE_ALONE = "ContinueAlone"
    TAKE_OVER_SITE = "TakeOverSite"
    OVERRIDE_QUORUM = "OverrideQuorum"
    YIELD_SITE = "YieldSite"
    CONNECT_VOLUME = "ConnectVolume"
    RESOLVE_VOLUME = "ResolveVolume"
    SKIP_QUARANTINE = "SkipQuarantine"


class RiskKind(StrEnum):
    """What the operator must confirm."""

    NODE_OFF = "NodeOff"
    UNKNOWN_LOSS = "UnknownLoss"
    """An absent node may have continued without this replica."""
    DATA_LOSS = "DataLoss"
    """The replica is known to be outdated or modified."""
    INCONSISTENT = "Inconsistent"
    PRECONDITIONS = "Preconditions"
    COMMAND = "Remedy"


@dataclass(frozen=True, slots=True)
class Risk:
    """A condition or a cost of a step. A confirmation covers all equal risks, whatever their wording."""

    kind: RiskKind
    group: str = ""
    node: str = ""
    text: str = field(default="", compare=False)

    @property
    def needs_accept_loss(self) -> bool:
        """Whether ``--yes`` is not enough. A precondition usually guards data that hasys does not replicate."""
        return self.kind in (RiskKind.DATA_LOSS, RiskKind.INCONSISTENT, RiskKind.PRECONDITIONS)


@dataclass(frozen=True, slots=True)
class Step:
    """One use of a mechanism."""

    action: Action
    group: str = ""
    node: str = ""
    command: str = ""
    """The remedy of an unfinished command."""
    volume: str = ""
    risks: tuple[Risk, ...] = field(default=(), compare=False)

    def has_risk(self, kind: RiskKind) -> bool:
        return any(risk.kind is kind for risk in self.risks)


@dataclass(slots=True)
class Plan:
    """The result of a diagnosis."""

    findings: list[str] = field(default_factory=list)
    steps: list[Step] = field(default_factory=list)
    """The steps that can run now."""
    expected: list[Step] = field(default_factory=list)
    """The steps that will probably follow, so that one question can cover them too."""
    obstacles: list[str] = field(default_factory=list)
    """The problems that no step solves."""
    waits: list[str] = field(default_factory=list)
    """The changes that are in progress."""
    left_alone: dict[str, bool] = field(default_factory=dict)
    """The groups that stay down, each with whether an operator has stopped it. The others are in maintenance mode."""
    is_optional: bool = False
    """Whether the groups serve, so that the steps only make the cluster accept changes again."""

    @property
    def risks(self) -> list[Risk]:
        return list(dict.fromkeys(risk for step in (*self.steps, *self.expected) for risk in step.risks))

    @property
    def fingerprint(self) -> str:
        """A text that changes with anything that a confirmation covers."""
        risks = sorted((risk.kind.value, risk.group, risk.node) for risk in self.risks)
        steps = [(step.action.value, step.group, step.node, step.command, step.volume) for step in self.steps]
        return hashlib.sha256(repr((steps, risks)).encode()).hexdigest()[:16]


@dataclass(frozen=True, slots=True)
class Forecast:
    """The leader's prediction for an operation that it would accept."""

    target: str
    loss: str = ""
    """Why the target lacks acknowledged writes, or ""."""
    is_inconsistent: bool = False
    is_diverged: bool = False
    """Whether the loss is that of another node that has written alone too, so that no node has all writes."""


@dataclass(frozen=True, slots=True)
class Takeover:
    """The mechanism with which this node can serve without a majority."""

    action: Action
    risks: Sequence[Risk] = ()
    """What starting each group here can lose."""
    obstacles: Mapping[str, str] = field(default_factory=dict)
    """For each group that cannot start here, the reason."""
    notes: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class DisconnectedVolume:
    """A replicated volume of which a replica no longer tries to connect, as after a split brain."""

    group: str
    name: str
    nodes: Sequence[str]
    """The nodes that have reported its state."""


@dataclass(frozen=True, slots=True)
class Situation:
    """The state of the cluster and of the machine on which the command runs."""

    status: api.StatusResponse | None = None
    error: str = ""
    """Why there is no status, or no takeover."""
    groups: Mapping[str, pb.Group] = field(default_factory=dict)
    forecasts: Mapping[Step, Forecast] = field(default_factory=dict)
    unconfirmed: Sequence[str] = ()
    """With a majority, the lost nodes that are not known to be powered off."""
    host: str = ""
    node: str = ""
    """The member on this machine, if there is one and the user is root."""
    isolation: str = ""
    """Why that member could not hear the others even if they were running, or ""."""
    lost_networks: Mapping[str, str] = field(default_factory=dict)
    """For each group that cannot start on that member for lack of a link, the fault."""
    data_times: Mapping[str, int] = field(default_factory=dict)
    """For each group, the last time at which its data on that member was known to be current, in Unix seconds."""
    stopped_roles: Sequence[str] = ()
    """The processes of that member that systemd could start."""
    restore_remedy: str = ""
    absent: Sequence[str] = ()
    """Without a majority, the members that do not respond."""
    serving: Mapping[str, str] = field(default_factory=dict)
    """Without a majority, the node on which each group is known to serve."""
    signs_of_life: Mapping[str, str] = field(default_factory=dict)
    """For each group, any evidence that an absent member still runs it."""
    probers: Sequence[str] = ()
    """The servers that can look for such evidence, if this machine cannot."""
    takeover: Takeover | None = None
    volumes: Sequence[DisconnectedVolume] = ()
    held_instances: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """By group and node, the error of each promotable instance whose files cannot be quarantined."""
    rival_status: api.StatusResponse | None = None
    """While two sides compete, the status of the other one, if it responds."""


@dataclass(frozen=True, slots=True)
class Request:
    """What the operator has asked for, and what has been tried."""

    group: str = ""
    node: str = ""
    tried: Collection[Step] = ()


def nodes_off(nodes: Iterable[str]) -> tuple[Risk, ...]:
    return tuple(Risk(RiskKind.NODE_OFF, node=node) for node in nodes)


def unknown_loss(group: str, node: str) -> Risk:
    text = msg(
        "recover.unknown_loss",
        "{group}: {node} had all the data at its last contact with the others. Nothing is lost, unless another server "
        "kept serving after that: its writes would be missing.",
        group=group,
        node=node,
    )
    return Risk(RiskKind.UNKNOWN_LOSS, group, node, text)


def data_loss(group: str, node: str, cause: str = "") -> Risk:
    text = msg(
        "recover.data_loss",
        "{group}: whatever clients saved that has not reached {node} WILL BE LOST ({cause}). To avoid that, answer no, "
        "and start the server that ran {group} last.",
        group=group,
        node=node,
        cause=cause or msg("recover.not_in_sync", "its data is not known to be up to date"),
    )
    return Risk(RiskKind.DATA_LOSS, group, node, text)


def unavoidable_loss(group: str, node: str, cause: str) -> Risk:
    """Return the warning of :func:`data_loss` for a group of which every server is on."""
    text = msg(
        "recover.unavoidable_loss",
        t"{group}: whatever clients saved that has not reached {node} WILL BE LOST ({cause}).",
    )
    return Risk(RiskKind.DATA_LOSS, group, node, text)


def describe_incomplete_data(node: str) -> str:
    return msg(
        "recover.incomplete_data",
        t"the database on {node} cannot start, because its rebuild was interrupted; the data must come from another "
        t"server or from a backup",
    )


def list_incomplete_replicas(group: api.GroupView) -> set[str]:
    """Return the nodes on which a database of the group cannot start."""
    replicas = (replica for resource in group.resources for replica in resource.database.replicas)
    return {replica.node for replica in replicas if replica.details.incomplete}


def inconsistent(group: str, node: str) -> Risk:
    text = msg(
        "recover.inconsistent",
        t"{group}: the replica on {node} is a mix of old and new files, from which the service may not start.",
    )
    return Risk(RiskKind.INCONSISTENT, group, node, text)


def with_killed_programs(risk: Risk, started_at: int) -> Risk:
    """Add to the warning about a frozen group that its memory is lost too."""
    text = msg(
        "recover.frozen_programs",
        "Its frozen programs will be killed, and lose what they have not saved since {time}; to let them save it, "
        "restart hasys on {node} first.",
        time=describe_time(started_at),
        node=risk.node,
    )
    return replace(risk, text=concat(risk.text, " ", text))


def with_data_times(risks: Iterable[Risk], node: str, times: Mapping[str, int]) -> tuple[Risk, ...]:
    """Add the age of the data to each warning about starting a group from it. Only ``node`` knows its own ``times``."""

    def describe(risk: Risk) -> str:
        if risk.node == node:
            return describe_data_time(node, times.get(risk.group, 0))
        return msg(
            "recover.data_time_elsewhere",
            t"To see the age of that data, run 'hasys recover --dry-run' as root on {risk.node}.",
        )

    return tuple(
        replace(risk, text=concat(risk.text, " ", describe(risk)))
        if risk.kind in (RiskKind.UNKNOWN_LOSS, RiskKind.DATA_LOSS) and risk.group
        else risk
        for risk in risks
    )


def describe_risks(risks: Sequence[Risk]) -> list[str]:
    """Return the warnings that precede the question."""
    lines = list(dict.fromkeys(risk.text for risk in risks if risk.text))
    if names := ", ".join(risk.node for risk in risks if risk.kind is RiskKind.NODE_OFF and not risk.text):
        warning = msg(
            "recover.nodes_off",
            "Check that these machines are powered off: {names}. Look at the machine, its management board or its "
            "hypervisor, because a failed ping is no proof. If one of them is running, two servers can serve at once, "
            "and data will be lost. Power them on again only when their network works.",
            names=names,
        )
        lines.insert(0, warning)
    return lines


def describe_step(step: Step) -> str:
    group, node = step.group, step.node
    return {
        Action.START_HASYS: msg("recover.step_start_hasys", t"start hasys on {node}"),
        Action.FINISH_COMMAND: msg("recover.step_finish", t"run: {step.command}"),
        Action.END_MAINTENANCE: msg(
            "recover.step_maintenance", "end the maintenance mode of {name}", name=group or node
        ),
        Action.UNDRAIN: msg("recover.step_undrain", t"let the drained node {node} run groups again"),
        Action.START: msg("recover.step_start", t"start {group} on {node}"),
        Action.RETRY: msg("recover.step_retry", t"retry {group} on {node}"),
        Action.SWITCHOVER: msg("recover.step_switchover", t"move {group} to {node}"),
        Action.CONFIRM_SITE: msg("recover.step_confirm_site", "stop waiting for the other sites"),
        Action.CONFIRM_OFF: msg("recover.step_confirm_off", t"treat {node} as powered off"),
        Action.FAILOVER: msg("recover.step_failover", t"force {group} to {node}"),
        Action.CONTINUE_ALONE: msg(
            "recover.step_continue_alone",
            t"let {node} run the services alone; the other machines rejoin by themselves when they return",
        ),
        Action.TAKE_OVER_SITE: msg("recover.step_take_over", t"let the site of {node} take over all groups"),
        Action.OVERRIDE_QUORUM: msg(
            "recover.step_override", t"run {group} on {node} without a majority, until the next reboot"
        ),
        Action.YIELD_SITE: msg(
            "recover.step_yield_site",
            t"stop the groups on the side of {node}, which then copies the data of the other side",
        ),
        Action.CONNECT_VOLUME: msg("recover.step_connect_volume", t"reconnect the volume {step.volume}"),
        Action.RESOLVE_VOLUME: msg(
            "recover.step_resolve_volume",
            t"save the volume {step.volume} of {node} in an image, and replace it with the other server's data",
        ),
        Action.SKIP_QUARANTINE: msg(
            "recover.step_skip_quarantine",
            t"let {node} follow the primary of {group} without keeping a copy of its own data",
        ),
    }[step.action]
