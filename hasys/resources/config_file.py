"""ConfigFile: a file of settings that is the same wherever its group runs, like /etc/my.cnf.

Its text lies in the store. The node that gets the group writes it before what comes after it starts; an edit of the
file there goes back into the store, with the node's name in the events. Nobody reads the file on the other nodes, so
nothing happens there. A text that somebody wrote and hasys replaces is kept beside the file. With a check no text goes
from node to node that what reads it would refuse: found out after a failover that would be too late.
"""

from __future__ import annotations

import grp
import logging
import pwd
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.model.errors import HasysError
from hasys.model.reasons import reason
from hasys.quarantine import Origin, Quarantine
from hasys.resources import output, scripts, settings
from hasys.resources.kept_file import Do, KeptFile, Look, Manner, Stamp, as_text, decide, digest
from hasys.resources.port import Driver, Permanent, State, Surroundings, Temporary, Trace
from hasys.resources.service import Home, command_of
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

LOOK = 1.0
"""Seconds between two looks at the file. An edit counts when two looks find the same."""

AGAIN = 10.0
"""Seconds until an edit that could not be shared is tried again."""

Save = Callable[[api_pb2.SaveFileRequest], Awaitable[None]]
CODECS = {pb.ConfigFileSpec.UTF8: "utf-8", pb.ConfigFileSpec.CP949: "cp949"}


class ConfigFile(Driver):
    """See the module."""

    def __init__(
        self,
        around: Surroundings,
        resource: pb.ConfigFile,
        home: Home,
        save: Save,
        quarantine: Quarantine | None = None,
    ) -> None:
        """``save``: puts a text into the store. Raises ``HasysError``."""
        super().__init__(around)
        self._generation = resource.metadata.generation
        self._spec = spec = resource.spec
        self._home = home
        self._save = save
        self._quarantine = quarantine
        self._file = KeptFile(spec.path)
        self._stamp: Stamp | None = None

    def traces(self) -> tuple[Trace, ...]:
        return ()

    async def adopt(self) -> bool:
        return self._home.is_now(self._home.remembered())

    def continues(self, earlier: Driver) -> bool:
        return isinstance(earlier, ConfigFile) and earlier._spec.path == self._spec.path

    async def run(self) -> None:
        await self.around.permitted()
        runs = await self.adopt()
        try:
            said = await self._settle(reload=runs)
        except HasysError as e:
            if not runs:
                self.become(State.FAILED, str(e))
                return
            said = str(e)  # what reads the file goes on with what it has read
        self._home.remember()
        while True:
            self.become(State.RUNNING, said)
            said = await self._edited(again=bool(said))

    async def stop(self, *, force: bool) -> None:
        """The file stays: other programs of this machine may read it."""
        self._home.forget()

    # ------------------------------------------------------------ the file and the store
    async def _settle(self, *, reload: bool) -> str:
        """The file says what the store does, or the store what the file does. Returns what is wrong all the same.
        Raises ``HasysError``. ``reload``: what reads it runs already."""
        wanted = self._wanted()
        there = await self._look()
        if wanted is None:
            if there.content is None:
                raise Permanent(f"{self._file.path} does not exist here, so there is no text to take: set spec.content")
            await self._share(there.content)
            return ""
        do = decide(there.digest, there.written, digest(wanted))
        if do is Do.SHARE and there.content is not None and reload:  # edited while no agent looked
            await self._share_checked(there.content)
            return ""
        if do is Do.NOTHING:
            await to_thread.run_sync(self._file.dress, self._manner())
            await to_thread.run_sync(self._file.accept, wanted)
            return ""
        await self._write(wanted, set_aside=do is not Do.WRITE)
        if not reload:
            return ""
        if why := await self._refused():
            if there.content is None:
                return why
            await self._take_back(there.content, wanted, why)
            return ""
        return await self._run(self._spec.reload, "reload") if self._spec.HasField("reload") else ""

    async def _write(self, wanted: bytes, *, set_aside: bool) -> None:
        manner = self._manner()
        kept = await to_thread.run_sync(lambda: self._file.write(wanted, manner, set_aside=set_aside))
        if kept is not None:
            self.around.record("ConfigFileReplaced", f"{self._file.path} was edited on this node: see {kept}")
            await to_thread.run_sync(self._register, kept)

    def _register(self, kept: Path) -> None:
        """List the replaced file in the quarantine. The file is safe already, so a failure must not stop the group."""
        if self._quarantine is None:
            return
        place, why = self.around.place, "the file was edited on this node and replaced by the cluster's version"
        try:
            self._quarantine.forget(kept)  # The name was free, so an entry for it describes an earlier edit.
            self._quarantine.register(Origin("ConfigFile", place.group, place.name, str(self._file.path), why), kept)
        except OSError as error:
            log.warning("%s is not listed in the quarantine: %s", kept, error)

    async def _take_back(self, before: bytes, refused: bytes, why: str) -> None:
        """The text from before counts again, on every node. Raises ``HasysError`` when the store did not hear of it."""
        manner = self._manner()
        await to_thread.run_sync(lambda: self._file.write(before, manner, instead_of=refused))
        self.around.record("ConfigFileRefused", f"{self._file.path}: {why}")
        await self._share(before)

    async def _share_checked(self, content: bytes) -> None:
        """What reads the file runs already. Raises ``HasysError``."""
        if why := await self._refused():
            raise Temporary(why)
        await self._share(content)

    async def _share(self, content: bytes) -> None:
        """Raises ``HasysError``."""
        text, codec = as_text(str(self._file.path), content)
        encoding = next(encoding for encoding, name in CODECS.items() if name == codec)
        place = self.around.place
        await self._save(
            api_pb2.SaveFileRequest(
                node=place.node, group=place.group, name=place.name, epoch=place.epoch, generation=self._generation,
                content=text, encoding=encoding,
            )
        )  # fmt: skip
        await to_thread.run_sync(self._file.accept, content)

    async def _edited(self, *, again: bool) -> str:
        """Return after an edit was dealt with: what is wrong with it, for people. ``again``: the last one was not."""
        before, tried = self._stamp, anyio.current_time()
        while before == self._stamp or await self._seen() != self._stamp:
            await anyio.sleep(LOOK)
            self._stamp = await self._seen()
            if again and anyio.current_time() >= tried + AGAIN:
                break
        try:
            there = await self._look()
            if there.content is None and (wanted := self._wanted()) is not None:
                await self._write(wanted, set_aside=False)
            elif there.content is not None and there.digest != there.written:
                await self._share_checked(there.content)
        except HasysError as e:
            return f"the edit of {self._file.path} stays on this node: {e}"
        return ""

    async def _look(self) -> Look:
        """What is there; every later change is noticed."""
        self._stamp = await self._seen()
        return await to_thread.run_sync(self._file.look)

    async def _seen(self) -> Stamp | None:
        """In a thread: a file system that hangs is no reason for the other groups to stand still."""
        return await to_thread.run_sync(self._file.stamp)

    def _wanted(self) -> bytes | None:
        return self._spec.content.encode(CODECS[self._spec.encoding]) if self._spec.content else None

    def _manner(self) -> Manner:
        """Raises :class:`Permanent`."""
        spec = self._spec
        try:
            return Manner(
                uid=pwd.getpwnam(spec.owner).pw_uid if spec.owner else None,
                gid=grp.getgrnam(spec.group).gr_gid if spec.group else None,
                mode=int(spec.mode, 8) if spec.mode else None,
            )
        except KeyError as e:
            raise Permanent(f"{e.args[0]}: make it on this node, or correct spec.owner and spec.group") from None

    async def _refused(self) -> str:
        """Why the file cannot be used as it is; "" it can, or nobody has said how to find out."""
        return await self._run(self._spec.check, "check") if self._spec.HasField("check") else ""

    async def _run(self, script: pb.Script, what: str) -> str:
        """Returns what went wrong, for people."""
        limit = settings.seconds(script, "timeout")
        pipe = output.pipe_of(self._home.printed())
        try:
            ended = await scripts.run(command_of(script, self._home), self._home.helpers, pipe, limit)
        except HasysError as e:
            return f"{what}: {e}"
        self._home.outputs.drain(self._home.printed())
        said = reason(output.tail(self._home.printed())) if ended.code else ""
        return "" if ended.code == 0 else f"{what} {ended.cause}{': ' + said if said else ''}"
