"""SystemdUnit: a service of systemd that runs while this node has the group.

A drop-in below /run, made before the first start, hands the decisions to hasys:

- systemd does not restart the service by itself;
- it starts it only while the agent lives, or once hasys has stopped it in order. A fence kills the agent first: after
  that nobody starts the service here, whether a socket, a timer, a package's upgrade or an order that still waited;
- at a shutdown of the machine it leaves the service alone until the node has handed its groups over.

The guard kills the processes without systemd: its plan names the cgroup where systemd says that they are.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
import signal
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.resources import settings, unit_rules
from hasys.resources.cgroup import Cgroup
from hasys.resources.leaving import PATIENCE, ask
from hasys.resources.port import Permanent, Surroundings, Temporary
from hasys.resources.service import Ending, Home, Service, Standing, StartFailed
from hasys.resources.supervised import Supervised, programs_of
from hasys.resources.systemctl import RELOAD, Seen, Systemctl
from hasys.v1 import objects_pb2

log = logging.getLogger(__name__)

HOLDER = "hasys.holder"
"""Beside the drop-in: a link that leads to the living agent, or to / when hasys has nothing against a start."""
EARLIER = "50-hasys.conf"
"""The drop-in of versions before 0.2: it counted before the operator's."""
SLACK = 5.0
"""Seconds that systemd's own limits are longer than those of the manifest: hasys's come first."""


def systemd_unit(
    around: Surroundings, spec: objects_pb2.SystemdUnitSpec, home: Home, mount: Path, systemctl: Systemctl
) -> Supervised:
    """The driver of a SystemdUnit. ``mount``: where the cgroup file system is mounted."""
    home = replace(home, programs=programs_of(objects_pb2.SystemdUnitSpec(unit=spec.unit)))
    known = home.remembered().get("cgroup")
    place = known if isinstance(known, str) else str(mount / Seen({}).cgroup(spec.unit))
    home = replace(home, cgroup=Cgroup(Path(place)))
    return Supervised(around, UnitService(home, spec, mount, systemctl, around), spec.restart)


class UnitService(Service):
    """Starts, watches and stops the service by systemctl. Where systemd does not answer, the kernel does."""

    inherits = False

    def __init__(
        self,
        home: Home,
        spec: objects_pb2.SystemdUnitSpec,
        mount: Path,
        systemctl: Systemctl,
        around: Surroundings,
    ) -> None:
        super().__init__(home)
        self._unit = spec.unit
        self._mount = mount
        self._systemctl = systemctl
        self._around = around
        self._start_timeout = settings.seconds(spec, "start_timeout")
        self._stop_timeout = settings.seconds(spec, "stop_timeout")
        self._interval = settings.seconds(spec, "check_interval")
        self._limits = [
            (name, settings.seconds(spec, field) + SLACK)
            for name, field in (("TimeoutStartSec", "start_timeout"), ("TimeoutStopSec", "stop_timeout"))
            if spec.HasField(field)  # type: ignore[arg-type]  # both are fields of it
        ]
        self._triggers: Sequence[Seen] = ()
        self._risks = ""
        """What the last event said of them."""
        self._unread = False
        """A drop-in was written that systemd has perhaps not read."""

    async def adopt(self) -> bool:
        if self._systemctl.trouble() or not self.home.is_now(self.home.remembered()):
            return False
        if self.home.cgroup.populated():
            return True
        try:
            return (await self._look()).up
        except Temporary:  # nothing of it is there that could be stopped
            return False

    def take_over(self, earlier: Service) -> None:
        super().take_over(earlier)
        self.home = replace(self.home, cgroup=earlier.home.cgroup)
        if isinstance(earlier, UnitService):
            self._triggers, self._risks = earlier._triggers, earlier._risks

    # ------------------------------------------------------------------------------------------------ start

    async def start(self) -> None:
        if refusal := await refused(self._unit, self._systemctl):
            raise Permanent(refusal)
        seen = await self._look()
        self._unread |= not any(path.endswith(f".d/{unit_rules.DROP_IN}") for path in seen.words("DropInPaths"))
        if await self._take_charge(seen):
            seen = await self._look()
        await self._locate(seen)
        await self._around.permitted()  # the guard knows by now where to look for it
        self._triggers = await self._triggers_of(seen)
        follow = [trigger["Id"] for trigger in self._triggers if unit_rules.enabled(trigger)]
        self._remember(seen)
        if seen.ending:
            await self._hurry()
        await self._systemctl.call("reset-failed", "--", self._unit)
        code, said = 1, ""
        with anyio.move_on_after(self._start_timeout):
            code, said = await self._systemctl.call("start", "--", *follow, self._unit, within=math.inf)
        if code and not said:
            said = f"did not start within {self._start_timeout:g} s"
            await self.ask_to_stop()  # the next start would only join this one, and may wait for ever
        if code:
            await self._keep_printed()
            raise StartFailed(f"{self._unit}: {said}", code)
        seen = await self._look()
        if seen["ConditionResult"] == "no" and not seen.there:
            raise StartFailed(f"{self._unit} was not started: a Condition...= of the unit does not hold on this node")
        await self._locate(seen)
        if trouble := await self._missing_cgroup(seen):
            await self.ask_to_stop()
            raise Permanent(trouble)

    async def _missing_cgroup(self, seen: Seen) -> str:
        """Return why a fence could not kill the running unit, or an empty string if it could."""
        if seen["SubState"] != "running" or self.home.cgroup.path.is_dir():
            return ""
        again = await self._look()  # the cgroup is also missing for a moment when the unit ends or restarts
        if again["SubState"] != "running" or (self._mount / again.cgroup(self._unit)).is_dir():
            return ""
        return (
            f"{self._unit} has no cgroup below {self._mount}, so a fence could not kill it: "
            "boot with systemd.unified_cgroup_hierarchy=1"
        )

    async def _hurry(self) -> None:
        """What is left of a service that died gets a moment, not all the time that its unit gives it: no start would
        begin before."""
        with anyio.move_on_after(min(PATIENCE, self._stop_timeout)):
            while (await self._look()).ending:  # noqa: ASYNC110  # systemd tells nobody
                await anyio.sleep(self._interval)
            return
        await self._systemctl.call("kill", "--signal=SIGKILL", "--", self._unit)

    async def _take_charge(self, seen: Seen) -> bool:
        """See the module. True when something changed."""
        folder = self._systemctl.runtime / f"{seen['Id'] or self._unit}.d"
        file, earlier, holder = folder / unit_rules.DROP_IN, folder / EARLIER, folder / HOLDER
        before = self._systemctl.node_unit
        text = unit_rules.drop_in(self.home.place.group, f"{folder.name}/{HOLDER}", before, self._limits)
        try:
            folder.mkdir(parents=True, exist_ok=True)
            _point(holder, self._systemctl.agent)
            if not self._unread and not earlier.exists() and file.exists() and file.read_text() == text:
                return False
            self._unread = True
            fresh = file.with_suffix(".new")
            fresh.write_text(text)
            os.replace(fresh, file)
            earlier.unlink(missing_ok=True)
        except OSError as e:
            raise Permanent(f"{file}: {e.strerror}") from None
        code, said = await self._systemctl.call("daemon-reload", within=RELOAD)
        if code:
            raise Temporary(f"systemctl daemon-reload: {said}")
        self._unread = False
        return True

    async def _locate(self, seen: Seen) -> None:
        """Note where its processes are; the guard's plan is made anew when that is news."""
        cgroup = Cgroup(self._mount / seen.cgroup(self._unit))
        if cgroup.path != self.home.cgroup.path:
            self.home = replace(self.home, cgroup=cgroup)
            if self.home.remembered():
                self._remember(seen)
            self._around.changed()

    def _remember(self, seen: Seen) -> None:
        unit = seen["Id"] or self._unit
        self.home.remember(unit=unit, cgroup=str(self.home.cgroup.path), triggers=seen.words("TriggeredBy"))

    # ------------------------------------------------------------------------------------------------ watch

    async def ended(self) -> Ending:
        self._lead_to(self._systemctl.agent)
        try:
            while True:
                ending = await self._judge()
                if ending is not None:
                    return ending
                await anyio.sleep(self._interval)
        finally:  # an agent that stops in order, perhaps for an earlier version of it, leaves nothing forbidden
            self._release()

    async def _judge(self) -> Ending | None:
        """One look: None while it is there."""
        try:
            seen = await self._look()
        except Temporary as e:
            if not self.home.cgroup.populated():
                return Ending(f"no process of {self._unit} is left; {e}")
            self._say(str(e))
            return None
        if seen.restarting or seen.ending or not seen.there:
            status = seen["ExecMainStatus"]
            code = int(status) if status.isdecimal() else None
            await self._keep_printed()
            return Ending(f"{self._unit} is {seen['ActiveState']} ({seen['Result'] or 'unknown'})", code)
        try:
            await self._keep(seen)
        except (Permanent, Temporary) as e:  # it serves: what hasys cannot put right is said, and tried again
            self._say(str(e))
        return None

    async def _keep_printed(self) -> None:
        """What it printed is in the journal: the end of it is shown with the failure, as for any other program."""
        printed = await self._systemctl.printed(self._unit)
        with contextlib.suppress(OSError):
            self.log.write_text(printed)

    async def _keep(self, seen: Seen) -> None:
        """Somebody may have changed the unit since it was started: ``systemctl revert`` takes every drop-in away."""
        await self._locate(seen)
        if await self._take_charge(seen):
            seen = await self._look()
        self._triggers = self._triggers or await self._triggers_of(seen)
        risks = "; ".join(filter(None, (await self._missing_cgroup(seen), *unit_rules.risks(seen, self._triggers))))
        self._say(risks)
        if risks not in ("", self._risks):
            self._risks = risks
            self._around.record("RiskFound", risks)

    def _say(self, text: str) -> None:
        """What is not as it should be while it runs."""
        standing = Standing(message=text)
        if standing != self.standing:
            self.standing = standing
            self.changed()

    async def _triggers_of(self, seen: Seen) -> Sequence[Seen]:
        names = seen.words("TriggeredBy")
        return await self._systemctl.show(*names) if names else ()

    async def _look(self) -> Seen:
        """Raises ``Temporary``."""
        return (await self._systemctl.show(self._unit))[0]

    # ------------------------------------------------------------------------------------------------ stop

    async def ask_to_stop(self) -> str:
        with anyio.move_on_after(self._stop_timeout):
            seen = await self._look()
            order: tuple[str, ...] = ("stop", "--")
            if await self._node_stops():
                # in systemd's order it would wait for the node's own stop, which waits for this one
                order = ("stop", "--job-mode=ignore-dependencies", "--")
                others = [name for how in ("BoundBy", "RequiredBy", "ConsistsOf") for name in seen.words(how)]
                if others:
                    await self._systemctl.call(*order, *others, within=math.inf)
            code, said = await self._systemctl.call(*order, *seen.words("TriggeredBy"), self._unit, within=math.inf)
            return f"{self._unit}: {said}" if code else ""
        return f"{self._unit} did not stop within {self._stop_timeout:g} s: killed"

    async def _node_stops(self) -> bool:
        """Is the unit of this node being stopped, or about to be?"""
        if not self._systemctl.node_unit:
            return False
        node = (await self._systemctl.show(self._systemctl.node_unit))[0]
        return node.ordered and node["ActiveState"] in ("active", "deactivating")

    async def stop(self, *, force: bool) -> str:
        trouble = ""
        if self._systemctl.trouble():
            self.home.forget()
            return trouble
        try:
            trouble = await self._stop_by_systemd(force=force)
        except Temporary as e:
            trouble = str(e)
            if not force:
                await ask(self.home.cgroup, signal.SIGTERM, self._stop_timeout)
        if self.home.cgroup.populated():
            self.home.cgroup.kill()
            raise Temporary(f"processes of {self._unit} are still there")
        self._release()
        self.home.forget()
        return trouble

    def _release(self) -> None:
        self._lead_to(Path("/"))

    def _lead_to(self, target: Path) -> None:
        _lead(self._systemctl, str(self.home.remembered().get("unit", self._unit)), target)

    async def _stop_by_systemd(self, *, force: bool) -> str:
        trouble = ""
        seen = await self._look()
        if not (seen.there or seen["TriggeredBy"]):
            return trouble
        if not force:
            trouble = await self.ask_to_stop()
        if (await self._look()).there:
            await self._systemctl.call("kill", "--signal=SIGKILL", "--", self._unit)
            with anyio.move_on_after(PATIENCE):
                await self.ask_to_stop()  # so that systemd calls it stopped, not failed
        return trouble


async def refused(unit: str, systemctl: Systemctl) -> str:
    """Why the unit cannot run in a group on this node, and the mend; "" when it can. Raises ``Temporary``."""
    if trouble := systemctl.trouble():
        return trouble
    seen = (await systemctl.show(unit))[0]
    return unit_rules.refusal(unit, seen, _generated(unit, seen, systemctl))


def _generated(unit: str, seen: Seen, systemctl: Systemctl) -> Path | None:
    """The link by which a generator of systemd enables the unit, which ``systemctl disable`` does not take away."""
    if seen["UnitFileState"] != "enabled-runtime":
        return None
    links = systemctl.runtime.parent.glob("generator*/*.*/*")
    return next((link for link in links if link.name in (unit, seen["Id"])), None)


async def after_fence(systemctl: Systemctl, records: Iterable[Mapping[str, object]]) -> None:
    """The guard has killed what these records speak of, without systemd: let systemd know that they are stopped, and
    what starts them too."""
    for record in records:
        unit = record.get("unit")
        if isinstance(unit, str) and not systemctl.trouble():
            try:
                await systemctl.call("stop", "--", *_triggers(record), unit)
            except Temporary as e:
                log.warning("%s stays forbidden to systemd: %s", unit, e)
            else:
                _lead(systemctl, unit, Path("/"))


def _triggers(record: Mapping[str, object]) -> list[str]:
    """The units by which systemd starts the one that was started."""
    names = record.get("triggers")
    return [str(name) for name in names] if isinstance(names, list) else []


def _lead(systemctl: Systemctl, unit: str, target: Path) -> None:
    """Systemd may start the unit as long as the target is there; / is for ever."""
    holder = systemctl.runtime / f"{unit}.d" / HOLDER
    if holder.is_symlink():
        with contextlib.suppress(OSError):  # no place: it stays as it is
            _point(holder, target)


def _point(link: Path, target: Path) -> None:
    """Let the link lead there, without a moment in which it leads nowhere."""
    if link.is_symlink() and link.readlink() == target:
        return
    fresh = link.with_suffix(".new")
    fresh.unlink(missing_ok=True)
    fresh.symlink_to(target)
    os.replace(fresh, link)
