"""User accounts of the manager: names, passwords, one-time login links and the audit log."""

import asyncio
import hashlib
import secrets
import unicodedata
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import Enum, StrEnum, auto

import sqlalchemy as sa
from argon2 import PasswordHasher
from argon2.exceptions import InvalidHashError, VerificationError

from hasys.api.schema.errors import Denied
from hasys.manager.auth.login_throttle import LoginThrottle
from hasys.manager.auth.password_policy import (
    DEFAULT_RULE,
    MAX_PASSWORD_LENGTH,
    PasswordRule,
    check_password,
    normalize_password,
)
from hasys.manager.auth.sso.identity import ExternalIdentity
from hasys.manager.database import Database
from hasys.manager.database.settings import read_setting, write_setting
from hasys.manager.database.tables import AUDIT_LOG, LOGIN_LINKS, SECOND_FACTORS, SETTINGS, USERS
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, NotFound, Refused
from hasys.util import dataclass_json

LINK_VALIDITY_HOURS = 24.0
_MAX_NAME_LENGTH = 64
_BAD_CREDENTIALS = msg("login.bad_credentials", "incorrect user name or password")

_PASSWORD_RULE_SETTING = "password.rule"  # noqa: S105
_POLICY_SETTING = "second_factor.policy"
_SUBJECT_SETTING = "openid.subject."
"""The prefix of the setting that holds the provider and the subject of an account, on two lines."""
_SELECT_POLICY = sa.select(SETTINGS.c.value).where(SETTINGS.c.name == _POLICY_SETTING)
_SELECT_USERS = sa.select(
    USERS,
    sa.exists().where(SECOND_FACTORS.c.name == USERS.c.name).label("has_second_factor"),
    _SELECT_POLICY.scalar_subquery().label("policy"),
)


class SecondFactorPolicy(StrEnum):
    """The users who must have a second factor."""

    OPTIONAL = "optional"
    ADMINISTRATORS = "administrators"
    ALL = "all"


class NameTrust(Enum):
    """How far the name from an OpenID Connect provider identifies a user whose account is not reserved yet."""

    TRUSTED = auto()
    EDITABLE = auto()
    """The user may have chosen the name."""
    SHARED = auto()
    """In addition, the name may be that of an LDAP user."""


class BadCredentials(Denied):
    """The user name, the password or the code is wrong."""


@dataclass(frozen=True, slots=True)
class User:
    """A user account.

    ``passwordless`` is true for a user who has not set a password yet, and for one who logs in through single sign-on.
    """

    name: str
    administrator: bool = False
    locked: bool = False
    passwordless: bool = False
    last_login: float | None = None
    language: str = ""
    theme: str = ""
    time_zone: str = ""
    groups: tuple[str, ...] = ()
    """The user's groups in the external directory, as of the latest login through that directory."""
    has_second_factor: bool = False
    requires_second_factor: bool = False


Authenticator = Callable[[str, str], Awaitable[ExternalIdentity | None]]


async def _reject_login(name: str, password: str) -> ExternalIdentity | None:
    """Authenticate no user. This is the default when no external directory is configured."""
    return None


class AccountStore:
    """Stores and authenticates the users of this manager. Each cluster defines their permissions in that cluster."""

    def __init__(
        self,
        database: Database,
        clock: Callable[[], float],
        monotonic: Callable[[], float],
        authenticate: Authenticator = _reject_login,
    ) -> None:
        """Create the store. ``authenticate`` queries an external directory about users who have no local password."""
        self._database = database
        self._clock = clock
        self._hasher = PasswordHasher()
        self._hash_lock = asyncio.Lock()
        """Serializes password hashing, because each hash takes 64 MiB and a noticeable fraction of a second."""
        self._authenticate = authenticate
        self._directory_lock = asyncio.Lock()
        """A separate lock, so that a slow directory does not delay logins with a local password."""
        self._throttle = LoginThrottle(monotonic)
        self.revision = 0
        """Increases after each change that can affect a user's permissions."""
        self.on_audit: Callable[[float, str, str, str], None] = lambda time, user_name, action, address: None
        """Called with each new audit entry."""
        self._dummy_hash = self._hasher.hash(secrets.token_hex())
        """Verified in place of a missing hash, so that the response time does not reveal which names exist."""

    def now(self) -> float:
        """Return the wall-clock time in seconds since 1970."""
        return self._clock()

    # ------------------------------------------------------------ one-time links
    async def create_bootstrap_link(self) -> str:
        """Return the token of a link that creates the first administrator, or "" if an account already exists."""
        if await self.list_users():
            return ""
        return await self._create_one_time_link("")

    async def invite(self, name: str) -> str:
        """Return the token of a link with which this user sets a new password. Raises ``NotFound``."""
        await self.find(name)
        return await self._create_one_time_link(name)

    async def _create_one_time_link(self, name: str) -> str:
        """Store and return a new token for ``name``. Earlier links for that name and all expired links are deleted."""
        token, expires = secrets.token_urlsafe(24), self._clock() + LINK_VALIDITY_HOURS * 3600

        def write(connection: sa.Connection) -> None:
            connection.execute(
                sa.delete(LOGIN_LINKS).where((LOGIN_LINKS.c.name == name) | (LOGIN_LINKS.c.ends < self._clock()))
            )
            connection.execute(sa.insert(LOGIN_LINKS).values(digest=hash_token(token), name=name, ends=expires))

        await self._database.transact(write)
        return token

    async def redeem_link(
        self, token: str, name: str, password: str, authorize: Callable[[User], Awaitable[None]] | None = None
    ) -> User:
        """Consume a one-time link, set the password and return the user.

        ``name`` is used only for the first administrator. Any other link already identifies its user. ``authorize``
        is called with that user before anything changes, and refuses by raising an error.
        """
        name = normalize_name(name)
        is_valid_link = (LOGIN_LINKS.c.digest == hash_token(token)) & (LOGIN_LINKS.c.ends >= self._clock())

        def read(connection: sa.Connection) -> str | None:
            return connection.execute(sa.select(LOGIN_LINKS.c.name).where(is_valid_link)).scalar()

        linked_name = await self._database.transact(read)
        if linked_name is None:
            raise Denied(msg("login.link_invalid", "this link has expired or was already used; request a new one"))
        check_name(linked_name or name)
        check_password(password, linked_name or name, await self.password_rule())
        if linked_name and authorize is not None:
            await authorize(await self.find(linked_name))
        hashed = await self._hash_password(password)

        def write(connection: sa.Connection) -> None:
            if connection.execute(sa.delete(LOGIN_LINKS).where(is_valid_link)).rowcount != 1:
                raise Denied(msg("login.link_invalid", "this link has expired or was already used; request a new one"))
            if linked_name:
                connection.execute(
                    sa.update(USERS).where(USERS.c.name == linked_name).values(password=hashed, groups="")
                )
            elif connection.execute(sa.select(sa.func.count()).select_from(USERS)).scalar():
                raise Denied(
                    msg(
                        "login.administrator_exists", "an administrator already exists; ask an administrator for a link"
                    )
                )
            else:
                connection.execute(sa.insert(USERS).values(name=name, password=hashed, administrator=True))

        await self._database.transact(write)
        self.revision += 1
        return await self.find(linked_name or name)

    # ------------------------------------------------------------ password login
    async def login(self, name: str, password: str, address: str) -> User:
        """Authenticate a user with the local password or, if there is none, through the external directory.

        Raises ``Denied`` if the password is wrong or if the attempt is throttled.
        """
        name = normalize_name(name)
        keys = (f"name {name}", f"address {address}")
        async with self._hash_lock:
            self._throttle.check(keys)
            stored_hash = await self._database.transact(
                lambda connection: connection.execute(sa.select(USERS.c.password).where(USERS.c.name == name)).scalar()
            )
            matches = await asyncio.to_thread(self._verify_password, stored_hash or self._dummy_hash, password)
            if matches and stored_hash:
                self._throttle.record_success(keys[0])
                return _require_unlocked(await self.find(name))
        identity = None
        if not stored_hash:
            async with self._directory_lock:
                self._throttle.check(keys)
                identity = await self._authenticate(name, password)
        if identity is None:
            self._throttle.record_failure(keys)
            raise BadCredentials(_BAD_CREDENTIALS)
        self._throttle.record_success(keys[0])
        return await self.admit_external_user(identity)

    async def admit_external_user(self, identity: ExternalIdentity, trust: NameTrust = NameTrust.TRUSTED) -> User:
        """Admit a user whom an external provider has authenticated. Raises ``Denied``.

        The account is created at the first login.
        """
        name = normalize_name(identity.name)
        check_name(name)
        groups = "\n".join(identity.groups)

        def write(connection: sa.Connection) -> None:
            where = USERS.c.name == name
            stored_hash = connection.execute(sa.select(USERS.c.password).where(where)).scalar()
            if stored_hash:  # the local account may belong to a different person with the same name
                raise Denied(
                    msg(
                        "login.local_account_exists",
                        "user {user} has a local password; log in with it, or ask an administrator to delete "
                        "the account",
                        user=name,
                    )
                )
            if identity.subject:
                _bind_to_subject(connection, name, identity, trust)
            if stored_hash is None:
                connection.execute(sa.insert(USERS).values(name=name))
            connection.execute(sa.update(USERS).where(where).values(groups=groups))

        await self._database.transact(write)
        self.revision += 1
        return _require_unlocked(await self.find(name))

    async def change_password(self, name: str, old: str, new: str, address: str) -> None:
        if (await self.find(name)).passwordless:
            raise Refused(
                msg("account.password_external", "your password is managed by your identity provider; change it there")
            )
        await self.login(name, old, address)
        check_password(new, name, await self.password_rule())
        hashed = await self._hash_password(new)
        await self._database.transact(
            lambda connection: connection.execute(sa.update(USERS).where(USERS.c.name == name).values(password=hashed))
        )

    async def password_rule(self) -> PasswordRule:
        stored = await self._database.transact(lambda connection: read_setting(connection, _PASSWORD_RULE_SETTING))
        return dataclass_json.decode(PasswordRule, stored.encode()) if stored else DEFAULT_RULE

    async def set_password_rule(self, rule: PasswordRule) -> None:
        """Set the rule for new passwords. Raises ``Refused``."""
        rule.check()
        value = dataclass_json.encode(rule).decode()
        await self._database.transact(lambda connection: write_setting(connection, _PASSWORD_RULE_SETTING, value))

    def _verify_password(self, hashed: str, password: str) -> bool:
        try:
            return self._hasher.verify(hashed, normalize_password(password)[:MAX_PASSWORD_LENGTH])
        except VerificationError, InvalidHashError:
            return False

    async def _hash_password(self, password: str) -> str:
        async with self._hash_lock:
            return await asyncio.to_thread(self._hasher.hash, normalize_password(password))

    # ------------------------------------------------------------ account administration
    async def list_users(self) -> list[User]:
        def read(connection: sa.Connection) -> list[User]:
            return [_user_from_row(row) for row in connection.execute(_SELECT_USERS.order_by(USERS.c.name))]

        return await self._database.transact(read)

    async def find(self, name: str) -> User:
        """Return the user with this name. Raises ``NotFound``."""

        def read(connection: sa.Connection) -> User | None:
            row = connection.execute(_SELECT_USERS.where(USERS.c.name == name)).first()
            return _user_from_row(row) if row is not None else None

        user = await self._database.transact(read)
        if user is None:
            raise NotFound(msg("account.not_found", "user {user!r} does not exist", user=name[:_MAX_NAME_LENGTH]))
        return user

    async def put(self, user: User, *, create_only: bool = False) -> None:
        """Create an account, or update its ``administrator`` and ``locked`` flags.

        Raises ``Refused`` for an invalid name, and ``Conflict`` if no usable administrator would remain, or if the
        account exists despite ``create_only``.
        """
        check_name(user.name)
        flags = {"administrator": user.administrator, "locked": user.locked}

        def write(connection: sa.Connection) -> None:
            where = USERS.c.name == user.name
            if connection.execute(sa.update(USERS).where(where).values(**flags)).rowcount == 0:
                connection.execute(sa.insert(USERS).values(name=user.name, **flags))
            elif create_only:
                raise Conflict(
                    msg("account.exists", "user {user!r} already exists; choose another name", user=user.name)
                )
            _require_local_admin_exists(connection)

        await self._database.transact(write)
        self.revision += 1

    async def set_preferences(self, name: str, language: str, theme: str, time_zone: str) -> None:
        preferences = {"language": language, "theme": theme, "time_zone": time_zone}
        await self._database.transact(
            lambda connection: connection.execute(sa.update(USERS).where(USERS.c.name == name).values(**preferences))
        )

    async def delete(self, name: str) -> None:
        """Delete an account and its links. Raises ``NotFound``, or ``Conflict`` if it is the last administrator."""

        def write(connection: sa.Connection) -> None:
            if connection.execute(sa.delete(USERS).where(USERS.c.name == name)).rowcount == 0:
                raise NotFound(msg("account.not_found", "user {user!r} does not exist", user=name[:_MAX_NAME_LENGTH]))
            connection.execute(sa.delete(LOGIN_LINKS).where(LOGIN_LINKS.c.name == name))
            connection.execute(sa.delete(SETTINGS).where(SETTINGS.c.name == _SUBJECT_SETTING + name))
            _require_local_admin_exists(connection)

        await self._database.transact(write)
        self.revision += 1

    # ------------------------------------------------------------ second factors
    async def remove_second_factor(self, name: str) -> bool:
        """Remove a user's key and recovery codes, and return whether there were any. Raises ``NotFound``."""
        await self.find(name)
        statement = sa.delete(SECOND_FACTORS).where(SECOND_FACTORS.c.name == name)
        return await self._database.transact(lambda connection: connection.execute(statement).rowcount > 0)

    async def second_factor_policy(self) -> str:
        stored = await self._database.transact(lambda connection: connection.execute(_SELECT_POLICY).scalar())
        return stored or SecondFactorPolicy.OPTIONAL.value

    async def set_second_factor_policy(self, policy: SecondFactorPolicy) -> None:
        def write(connection: sa.Connection) -> None:
            connection.execute(sa.delete(SETTINGS).where(SETTINGS.c.name == _POLICY_SETTING))
            connection.execute(sa.insert(SETTINGS).values(name=_POLICY_SETTING, value=policy.value))

        await self._database.transact(write)

    # ------------------------------------------------------------ audit log
    async def audit(self, user_name: str, action: str, address: str) -> None:
        """Append an entry to the audit log of the manager. Changes to a cluster are in that cluster's own events."""
        row = {"time": self._clock(), "person": user_name, "what": action, "address": address}
        await asyncio.to_thread(self.on_audit, self._clock(), user_name, action, address)
        await self._database.transact(lambda connection: connection.execute(sa.insert(AUDIT_LOG).values(**row)))

    async def audit_entries(self, before: int, limit: int) -> list[sa.Row[tuple[int, float, str, str, str]]]:
        """Return up to ``limit`` audit entries, newest first.

        A nonzero ``before`` selects the entries with lower IDs.
        """
        query = sa.select(AUDIT_LOG).order_by(AUDIT_LOG.c.id.desc()).limit(limit)
        if before:
            query = query.where(AUDIT_LOG.c.id < before)
        return await self._database.transact(lambda connection: list(connection.execute(query)))


def _bind_to_subject(connection: sa.Connection, name: str, identity: ExternalIdentity, trust: NameTrust) -> None:
    """Reserve an account for its first user at this provider, where another user may be able to take the same name."""
    provider, _, subject = (read_setting(connection, _SUBJECT_SETTING + name) or "").partition("\n")
    if provider != identity.provider:
        if not _may_take_name(connection, name, trust):
            raise Denied(
                msg(
                    "login.name_not_trusted",
                    "the name {user} may belong to someone else; ask an administrator to set openid.name in "
                    "sign-on.yaml to a claim that users cannot edit",
                    user=name,
                )
            )
        write_setting(connection, _SUBJECT_SETTING + name, f"{identity.provider}\n{identity.subject}")
    elif subject != identity.subject:
        raise Denied(
            msg(
                "login.other_subject",
                "the account {user} belongs to another user of the identity provider; if it is yours, ask an "
                "administrator to delete the account",
                user=name,
            )
        )


def _may_take_name(connection: sa.Connection, name: str, trust: NameTrust) -> bool:
    if trust in (NameTrust.TRUSTED, NameTrust.SHARED):
        return trust is NameTrust.TRUSTED
    # A new account would gain every role that is ever granted to its name.
    # Without a password or LDAP, an earlier login was one through OpenID Connect.
    return connection.execute(sa.select(USERS.c.seen).where(USERS.c.name == name)).scalar() is not None


def _require_unlocked(user: User) -> User:
    if user.locked:
        raise Denied(msg("account.locked", "this account is locked; contact an administrator"))
    return user


def hash_token(secret: str) -> str:
    """Return the SHA-256 digest under which a random secret is stored. The digest cannot be used to log in."""
    return hashlib.sha256(secret.encode("utf-8", "replace")).hexdigest()


def normalize_name(name: str) -> str:
    """Return the form in which user names are compared. macOS sends Korean characters decomposed."""
    return unicodedata.normalize("NFC", name.strip())


def check_name(name: str) -> None:
    """Raise ``Refused`` if ``name`` is not a valid user name."""
    if not name or len(name) > _MAX_NAME_LENGTH or not name.isprintable() or normalize_name(name) != name:
        raise Refused(
            msg(
                "account.name_invalid",
                "name: must be 1 to {limit} characters, without line breaks or leading or trailing spaces",
                limit=_MAX_NAME_LENGTH,
            )
        )


def _require_local_admin_exists(connection: sa.Connection) -> None:
    """Raise ``Conflict`` unless an unlocked administrator with a local password exists."""
    is_usable = USERS.c.administrator & ~USERS.c.locked & (USERS.c.password != "")
    if not connection.execute(sa.select(sa.func.count()).select_from(USERS).where(is_usable)).scalar():
        raise Conflict(
            msg(
                "account.last_administrator",
                "the web manager would have no administrator; make another user an administrator first",
            )
        )


def _user_from_row(row: sa.Row[tuple[object, ...]]) -> User:
    columns = row._mapping
    requires_second_factor = columns["policy"] == SecondFactorPolicy.ALL or (
        columns["policy"] == SecondFactorPolicy.ADMINISTRATORS and columns["administrator"]
    )
    return User(
        columns["name"], columns["administrator"], columns["locked"], not columns["password"], columns["seen"],
        columns["language"], columns["theme"], columns["time_zone"],
        tuple(columns["groups"].split("\n")) if columns["groups"] else (),
        bool(columns["has_second_factor"]), requires_second_factor,
    )  # fmt: skip
