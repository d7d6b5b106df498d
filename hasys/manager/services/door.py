"""In and out, and a person's own account."""

from __future__ import annotations

import hashlib
import hmac

from google.protobuf.timestamp_pb2 import Timestamp

from hasys import __version__
from hasys.api.schema.errors import Denied
from hasys.manager.accounts import Accounts, Person
from hasys.manager.calls import Asker
from hasys.manager.sessions import ASKED, OLDEST, Session, Sessions
from hasys.manager.signon import SignOn
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused

_LANGUAGES, _THEMES = ("", "ko", "en"), ("", "light", "dark")


def token_of(session: Session) -> str:
    """What the page sends with each call, and another site cannot know: it never sees an answer of ours."""
    return hashlib.sha256(f"token {session.digest}".encode()).hexdigest()[:32]


def visitor(person: Person | None, session: Session | None, *, unused: bool = False) -> pb.Visitor:
    """What the page is told about who looks at it."""
    if person is None or person.locked or session is None:
        return pb.Visitor(version=__version__, unused=unused)
    wishes = pb.Preferences(language=person.language, theme=person.theme, time_zone=person.time_zone)
    return pb.Visitor(
        name=person.name, administrator=person.administrator, preferences=wishes, token=token_of(session),
        version=__version__,
    )  # fmt: skip


class Door:
    """For everybody."""

    def __init__(
        self, accounts: Accounts, sessions: Sessions, sign_on: SignOn, guest: tuple[str, str] = ("", "")
    ) -> None:
        """``guest``: a link that opens as often as one likes, without a password, and whose account it is."""
        self._accounts = accounts
        self._sessions = sessions
        self._sign_on = sign_on
        self._guest, self._link = guest

    async def look(self, request: pb.LookRequest, asker: Asker) -> pb.Visitor:
        unused = asker.person is None and not await self._accounts.people()
        found = visitor(asker.person, asker.session, unused=unused)
        found.sign_on = self._sign_on.title
        return found

    async def login(self, request: pb.LoginRequest, asker: Asker) -> pb.Visitor:
        return await self._begin(await self._accounts.login(request.name, request.password, asker.address), asker)

    async def enter(self, request: pb.EnterRequest, asker: Asker) -> pb.Visitor:
        """Whoever sets a new password ends what others do with the old one."""
        if self._link and hmac.compare_digest(request.token.encode(), self._link.encode()):
            return await self._begin(await self._accounts.find(self._guest), asker)
        person = await self._accounts.enter(request.token, request.name, request.password)
        await self._sessions.end(person.name)
        await self._accounts.note(person.name, "set a password by a link", asker.address)
        return await self._begin(person, asker)

    async def sign_on(self, request: pb.SignOnRequest, asker: Asker) -> pb.SignOnResponse:
        url, state = await self._sign_on.provider().begin(request.back)
        return pb.SignOnResponse(url=url, state=state)

    async def signed(self, request: pb.SignedRequest, asker: Asker) -> pb.Visitor:
        if request.error:
            raise Denied(f"the other login refused: {request.error[:200]}")
        member = await self._sign_on.provider().finish(request.state, request.kept, request.code)
        person = await self._accounts.admit(member)
        self._sign_on.warnings.pop(person.name, None)
        if member.warning:
            self._sign_on.warnings[person.name] = member.warning
            await self._accounts.note(person.name, member.warning, asker.address)
        return await self._begin(person, asker)

    async def logout(self, request: pb.LogoutRequest, asker: Asker) -> pb.Visitor:
        if asker.session is not None:
            own = asker.session.digest
            await self._sessions.end(asker.session.name, lambda one: one.digest == own)
        asker.secret = ""
        return await self.look(pb.LookRequest(), Asker(asker.address))

    async def _begin(self, person: Person, asker: Asker) -> pb.Visitor:
        """Also for a browser in which somebody was in: what only it knew opens nothing from now on."""
        asker.secret = await self._sessions.begin(
            person.name, asker.address, asker.browser, ASKED if person.invited else OLDEST
        )
        if (earlier := asker.session) is not None:
            await self._sessions.end(earlier.name, lambda one: one.digest == earlier.digest)
        return visitor(person, await self._sessions.use(asker.secret))


class Own:
    """For whoever has logged in, about himself."""

    def __init__(self, accounts: Accounts, sessions: Sessions) -> None:
        self._accounts = accounts
        self._sessions = sessions

    async def change_password(self, request: pb.ChangePasswordRequest, asker: Asker) -> pb.Visitor:
        await self._accounts.change_password(asker.name, request.old, request.new, asker.address)
        await self._end_others(asker)
        return visitor(asker.person, asker.session)

    async def set(self, request: pb.Preferences, asker: Asker) -> pb.Visitor:
        if request.language not in _LANGUAGES or request.theme not in _THEMES or len(request.time_zone) > 64:
            raise Refused("language: ko or en; theme: light or dark; empty: as the browser has it")
        await self._accounts.prefer(asker.name, request.language, request.theme, request.time_zone)
        return visitor(await self._accounts.find(asker.name), asker.session)

    async def list_sessions(self, request: pb.ListSessionsRequest, asker: Asker) -> pb.ListSessionsResponse:
        own = asker.session.digest if asker.session else ""
        return pb.ListSessionsResponse(
            sessions=[
                pb.Session(
                    id=one.id, created=at(one.created), seen=at(one.seen), address=one.address, browser=one.browser,
                    current=one.digest == own,
                )
                for one in self._sessions.of(asker.name)
            ]
        )  # fmt: skip

    async def end_session(self, request: pb.EndSessionRequest, asker: Asker) -> pb.ListSessionsResponse:
        if request.id:
            await self._sessions.end(asker.name, lambda one: one.id == request.id)
        else:
            await self._end_others(asker)
        return await self.list_sessions(pb.ListSessionsRequest(), asker)

    async def _end_others(self, asker: Asker) -> None:
        own = asker.session.digest if asker.session else ""
        await self._sessions.end(asker.name, lambda one: one.digest != own)


def at(seconds: float) -> Timestamp:
    """A time of the database for a message."""
    made = Timestamp()
    made.FromNanoseconds(int(seconds * 1e3) * 1_000_000)
    return made
