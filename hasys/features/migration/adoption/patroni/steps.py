"""The steps that pause, stop, start and resume Patroni on one node without touching PostgreSQL."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

from hasys.api.schema.adoption_records import Step
from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.patroni import plan, vip_manager
from hasys.features.migration.adoption.patroni.inspection import inspect, locate_server
from hasys.features.migration.adoption.patroni.installation import is_on, read_installation
from hasys.features.migration.adoption.patroni.plan import StepSettings
from hasys.features.migration.adoption.patroni.rest_api import ConcurrentChange, RestApi
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection, Product
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.resources.postgresql.atomic_file_io import read_file
from hasys.resources.postgresql.handover.state import Handover, read_handover, remove_handover, write_handover
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, find_cluster
from hasys.resources.postgresql.server import find_postmasters
from hasys.resources.postgresql.settings import ROLE, ManagedConfig
from hasys.resources.postgresql.slots import files as slot_files
from hasys.util import systemd
from hasys.util.waiting import Attempts, wait_until
from hasys.v1 import objects_pb2 as pb

POLL_SECONDS = 0.1
TIMEOUT_SECONDS = 45.0
"""The time that Patroni or the replica may take to react, in addition to Patroni's own intervals."""
STORE_POLL_SECONDS = 1.0
"""The pause between two runs of patronictl."""
DEFAULT_TTL, DEFAULT_LOOP_WAIT = 30, 10


class Patroni(Product):
    title = "Patroni"

    def inspect(self, inspection: Inspection) -> AdoptionPlan:
        return inspect(inspection)

    def pause(self, step: Step) -> None:
        _LocalMember(step).pause()

    def stop(self, step: Step) -> None:
        _LocalMember(step).stop()

    def start(self, step: Step) -> None:
        _LocalMember(step).start()

    def resume(self, step: Step) -> None:
        _LocalMember(step).resume()


def _wait_until(condition: Callable[[], object], timeout: float, error: str, interval: float = POLL_SECONDS) -> None:
    if not wait_until(condition, timeout, interval):
        raise Refused(error)


class _LocalMember:
    """The member of the Patroni cluster on this node, for the duration of one step."""

    def __init__(self, step: Step) -> None:
        self._step, self._settings = step, StepSettings.from_map(step.settings)
        self._installation = read_installation(self._settings.unit, self._settings.config_path)
        self._api = RestApi(self._installation.config)
        self._is_holder = bool(step.held_groups)

    @cached_property
    def _spec(self) -> pb.PostgreSQLSpec:
        resources = (resource for group in self._step.resources.values() for resource in group)
        if (
            database := next((resource for resource in resources if isinstance(resource, pb.PostgreSQL)), None)
        ) is None:
            raise Refused(msg("adopt_patroni.no_database", "the group no longer has a PostgreSQL resource"))
        return database.spec

    @cached_property
    def _server(self) -> PostgresCluster:
        return find_cluster(self._spec.cluster)

    # ------------------------------------------------------------ adoption
    def pause(self) -> None:
        self._server = locate_server(self._installation.data, self._spec.cluster)
        self._check_endpoint()
        self._set_paused(True)
        if self._api.is_leader() != self._is_holder or self._api.status().get("state") != "running":
            raise Refused(
                msg(
                    "adopt_patroni.role_changed",
                    "the state of the member on {node} has changed since the plan was made; run the command again",
                    node=self._step.node,
                )
            )
        self._write(self._build_handover(self._api.get("/config")))

    def _check_endpoint(self) -> None:
        """Check that the health checks can be answered here with the files of the node that made the plan."""
        checks, files = self._spec.patroni_checks, plan.tls_files(self._installation.config)
        if list(files.values()) != [checks.certificate_file, checks.key_file, checks.client_ca_file]:
            raise Refused(
                msg(
                    "adopt_patroni.tls_differs",
                    "the TLS files in the section restapi differ on {node}; use the same paths on every member",
                    node=self._step.node,
                )
            )

    def stop(self) -> None:
        if self._api.status():  # A resumed Patroni may have armed its watchdog.
            with suppress(Refused):
                self._set_paused(True)
        for unit in self._settings.vip_units:  # First, because it removes the address when the leader key expires.
            units.block(unit, "patroni")
            _kill(unit)
        units.block(self._settings.unit, "patroni")
        self._update(is_port_yielded=False)
        _kill(self._settings.unit)
        self._update(is_shared=False)

    # ------------------------------------------------------------ reversal
    def start(self) -> None:
        self._server = locate_server(self._installation.data, self._spec.cluster)
        dynamic = self._installation.read_dynamic_config()
        if self._is_holder and not self._is_other_member_leader():
            self._check_slots(dynamic)
            self._check_addresses()
        if not is_on(dynamic.get("pause")) and not self._is_other_member_leader():
            self._installation.control("edit-config", "--force", "--quiet", "--set", "pause=true")
        loop_wait = float(dynamic.get("loop_wait", DEFAULT_LOOP_WAIT))
        if not units.is_active(self._settings.unit):
            self._wait_for_turn(float(dynamic.get("ttl", DEFAULT_TTL)))
            self._write(replace(self._build_handover(dynamic), is_port_yielded=False))
            self._wait_until_replica_yields()
            units.unblock(self._settings.unit)
            self._update(is_port_yielded=True)
            systemd.control("start", "--", self._settings.unit)
        self._update(is_shared=True, is_port_yielded=True)
        try:
            _wait_until(
                self._has_joined,
                TIMEOUT_SECONDS + loop_wait,
                msg(
                    "adopt_patroni.not_joined",
                    "Patroni has not recognized the server on {node}; see 'journalctl -u {unit}'",
                    node=self._step.node,
                    unit=self._settings.unit,
                ),
            )
        except Refused:
            self.stop()  # The health checks must not wait for the other nodes to stop.
            raise
        if is_on(dynamic.get("synchronous_mode")) and not self._is_holder:
            # Patroni may have reasons to choose none.
            wait_until(self._has_synchronous_standby, 3 * loop_wait + 5, 3 * POLL_SECONDS)

    def _check_slots(self, dynamic: Mapping[str, Any]) -> None:
        """Check that Patroni would keep every slot. The consumer of a dropped slot misses changes for good."""
        is_logical = {name: state.is_logical for name, state in slot_files.read_states(self._server).items()}
        if unknown := plan.find_unknown_slots(is_logical, dynamic, self._settings.names.values()):
            raise Refused(
                msg(
                    "adopt_patroni.unknown_slots",
                    "Patroni would drop the replication slots {names}; add them to slots or ignore_slots with "
                    "'patronictl edit-config', or drop them",
                    names=", ".join(unknown),
                )
            )

    def _check_addresses(self) -> None:
        """Check that vip-manager would manage each address, which may have been changed since the adoption."""
        resources = (resource for group in self._step.resources.values() for resource in group)
        addresses = {strip_prefix_length(each.spec.address) for each in resources if isinstance(each, pb.VirtualIP)}
        if unknown := addresses - {strip_prefix_length(manager.address) for manager in self._read_vip_managers()}:
            raise Refused(
                msg(
                    "adopt_patroni.unknown_address",
                    "vip-manager would not manage {addresses}; change its configuration on every node",
                    addresses=", ".join(sorted(unknown)),
                )
            )

    def _read_vip_managers(self) -> list[vip_manager.VipManager]:
        return vip_manager.read_vip_managers(self._settings.vip_units, str(self._installation.config.get("scope")))

    def _wait_for_turn(self, ttl: float) -> None:
        """Wait until a Patroni that starts here gets its role at once.

        The keys from before the adoption must have expired. With them, the primary might not get the leader key, and
        Patroni 3.0 would believe that commits wait for a standby although it has not configured one.
        """
        if self._is_holder:
            _wait_until(
                lambda: self._is_other_member_leader() or not self._installation.list_registered_members(),
                ttl + TIMEOUT_SECONDS / 3,
                msg("adopt_patroni.still_registered", "a member of Patroni is still running; see 'patronictl list'"),
                STORE_POLL_SECONDS,
            )
        else:
            _wait_until(
                self._is_other_member_leader,
                ttl + TIMEOUT_SECONDS,
                msg("adopt_patroni.leader_not_started", "Patroni has not become the leader on the primary's node"),
                3 * POLL_SECONDS,
            )

    def _wait_until_replica_yields(self) -> None:
        managed_file = ManagedConfig(self._server, Path()).persistent_file
        _wait_until(
            lambda: not managed_file.exists() or not (self._is_holder or find_postmasters(self._server.data)),
            TIMEOUT_SECONDS,
            msg(
                "adopt_patroni.replica_busy",
                t"the replica on {self._step.node} is starting or being rebuilt; try again when it is running",
            ),
        )

    def _has_joined(self) -> bool:
        """Return whether Patroni has the leader key, or has pointed the standby at the leader."""
        if self._is_holder and self._api.is_leader():
            return True
        if not self._api.status():
            if not units.is_active(self._settings.unit):
                raise Refused(
                    msg(
                        "adopt_patroni.exited",
                        t"{self._settings.unit} has exited; see 'journalctl -u {self._settings.unit}'",
                    )
                )
            return False
        if self._is_holder:  # This node was down during the reversal, and Patroni has chosen another leader.
            return not find_postmasters(self._server.data) and self._is_other_member_leader()
        return f"user={ROLE} " not in read_file(self._server.config) or not find_postmasters(self._server.data)

    def _has_synchronous_standby(self) -> bool:
        with suppress(Refused):  # Patroni or its store may not answer at the moment.
            return any(member["role"].endswith("_standby") for member in self._api.get("/cluster")["members"])
        return False

    def _is_other_member_leader(self) -> bool:
        urls = (url for node, url in self._settings.api_urls.items() if node != self._step.node)
        return any(RestApi(self._installation.config, url).is_leader() for url in urls)

    def resume(self) -> None:
        with suppress(HasysError, OSError):  # The plan may have failed because there is no such instance.
            remove_handover(self._server.data)
        for unit in (self._settings.unit, *self._settings.vip_units):
            if units.is_blocked(unit):
                units.unblock(unit)
        if not self._is_holder:
            self._require_holder_or_resumed()
        elif self._api.is_leader():  # First, so that the address has a manager whenever Patroni can fail over.
            for manager in self._read_vip_managers():
                vip_manager.start_on_leader(manager)
        for unit in self._settings.vip_units:
            systemd.control("start", "--", unit, check=self._is_holder)
        if self._api.status():
            self._set_paused(False)
        elif is_on(self._installation.read_dynamic_config().get("pause")):
            self._installation.control("edit-config", "--force", "--quiet", "--set", "pause=")

    def _require_holder_or_resumed(self) -> None:
        """Raise ``Refused`` if the primary may be cut off. A paused Patroni never demotes it, so there could be two."""
        [holder] = set(self._step.holders.values())
        if RestApi(self._installation.config, self._settings.api_urls[holder]).status():
            return
        if is_on(self._installation.read_dynamic_config().get("pause")):
            raise Refused(
                msg(
                    "adopt_patroni.holder_unreachable",
                    "Patroni on {node} does not answer, and its server may still accept writes; if that node is "
                    "powered off, run 'patronictl resume'",
                    node=holder,
                )
            )

    # ------------------------------------------------------------ helpers
    def _set_paused(self, is_paused: bool) -> None:
        """Pause or resume the cluster, and wait until this member has noticed."""
        for _ in Attempts(TIMEOUT_SECONDS / 3, POLL_SECONDS):
            try:
                self._api.set_paused(is_paused)
                break
            except ConcurrentChange as e:  # Another node has made the same change meanwhile.
                conflict = e
        else:
            raise conflict
        _wait_until(
            lambda: (status := self._api.status()) and bool(status.get("pause")) == is_paused,
            TIMEOUT_SECONDS,
            msg("adopt_patroni.pause_unnoticed", t"Patroni on {self._step.node} does not read its store"),
        )

    def _build_handover(self, dynamic: Mapping[str, Any]) -> Handover:
        return plan.build_handover(self._installation.config, dynamic, self._settings.names)

    def _update(self, **changes: bool) -> None:
        if (handover := read_handover(self._server.data)) is not None:
            self._write(replace(handover, **changes))  # type: ignore[arg-type]

    def _write(self, handover: Handover) -> None:
        try:
            write_handover(self._server.data, self._server.user, handover)
        except OSError as e:
            raise Refused(concat(self._server.data.parent, ": ", e.strerror)) from None


def _kill(unit: str) -> None:
    """Stop a blocked unit without letting it clean up. Patroni would stop PostgreSQL, and vip-manager its address."""
    systemd.control("kill", "--kill-who=main", "--signal=SIGKILL", "--", unit, check=False)
    # Without this mode, systemd would also stop the units that require this one, such as a connection pooler.
    systemd.control("stop", "--job-mode=ignore-dependencies", "--", unit, check=units.is_active(unit))
    systemd.control("reset-failed", "--", unit, check=False)
