"""Dispatch RPCs to the manager's services: the identity of the requester, access levels and the method table."""

import re
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import User
from hasys.manager.auth.sessions import NotAuthenticated, Session
from hasys.manager.v1 import manager_pb2
from hasys.model.coded_messages import msg


class ReauthenticationRequired(Denied):
    """The call needs a recent authentication, and nothing was changed.

    The web interface asks for the password and repeats the call. A program calls ``Own.Confirm`` or logs in again.
    """

    def __init__(self, text: str = "") -> None:
        super().__init__(text or msg("login.confirmation_required", "confirm your password to do this"))


class AccessLevel(Enum):
    """The authentication that an RPC requires."""

    ANONYMOUS = "any caller"
    OWN_ACCOUNT = "authenticated users, even if they must still set up a second factor"
    USER = "authenticated users"
    ADMINISTRATOR = "administrators of the manager"
    CONFIRMED_USER = "recently authenticated users"
    CONFIRMED_ADMINISTRATOR = "recently authenticated administrators of the manager"


@dataclass(slots=True)
class Requester:
    """The browser or program that sent a request, with its user and session if it is logged in."""

    address: str
    user_agent: str = ""
    user: User | None = None
    session: Session | None = None
    cookie_secret: str | None = None
    """The session secret to set as a cookie in the response. "" deletes the cookie, and None leaves it unchanged."""
    recently_authenticated: bool = False
    """The user logged in or confirmed their identity in this session within the last five minutes."""

    @property
    def name(self) -> str:
        """The name of the logged-in user. Raises :class:`NotAuthenticated` if there is none."""
        return self.current_user.name

    @property
    def current_user(self) -> User:
        """The logged-in user. Raises :class:`NotAuthenticated` if there is none."""
        if self.user is None:
            raise NotAuthenticated(msg("login.required", "log in first"))
        return self.user

    @property
    def current_session(self) -> Session:
        """The session of the logged-in user. Raises :class:`NotAuthenticated` if there is none."""
        if self.session is None:
            raise NotAuthenticated(msg("login.required", "log in first"))
        return self.session

    def require_recent_authentication(self) -> None:
        if not self.recently_authenticated:
            raise ReauthenticationRequired

    def authorize(self, level: AccessLevel) -> None:
        """Raise ``Denied`` unless the requester has the given access level."""
        if level is not AccessLevel.ANONYMOUS and self.current_user.locked:
            raise NotAuthenticated(msg("account.locked", "this account is locked; contact an administrator"))
        if level not in (AccessLevel.ANONYMOUS, AccessLevel.OWN_ACCOUNT) and must_set_up_second_factor(
            self.current_user, self.session
        ):
            raise NotAuthenticated(
                msg("second_factor.setup_required", "set up two-factor authentication in the web manager first")
            )
        for_administrators = level in (AccessLevel.ADMINISTRATOR, AccessLevel.CONFIRMED_ADMINISTRATOR)
        if for_administrators and not self.current_user.administrator:
            raise Denied(
                msg("manager_api.administrator_required", "only administrators of the web manager may do this")
            )
        if level in (AccessLevel.CONFIRMED_USER, AccessLevel.CONFIRMED_ADMINISTRATOR):
            self.require_recent_authentication()


def must_set_up_second_factor(user: User, session: Session | None) -> bool:
    """Return whether the user lacks a required second factor. An OpenID Connect provider applies its own rules."""
    return user.requires_second_factor and not user.has_second_factor and not (session is not None and session.oidc)


@dataclass(frozen=True, slots=True)
class RpcMethod:
    """One RPC: the type of its request, the access level that it requires, and its handler."""

    request_type: type[Message]
    access: AccessLevel
    handler: Callable[[Any, Requester], Awaitable[Message]]


def service_methods(service: object, access: AccessLevel, **overrides: AccessLevel) -> Iterator[tuple[str, RpcMethod]]:
    """Yield the path and the method of each RPC of a service.

    The class of ``service`` must have the name of a service in manager.proto, and its methods must have the names of
    the RPCs in snake case. ``overrides`` sets another access level for individual methods.
    """
    descriptor = manager_pb2.DESCRIPTOR.services_by_name[type(service).__name__]
    for rpc in descriptor.methods:
        name = re.sub(r"\B([A-Z])", r"_\1", rpc.name).lower()
        handler = getattr(service, name)
        yield (
            f"{descriptor.full_name}/{rpc.name}",
            RpcMethod(GetMessageClass(rpc.input_type), overrides.get(name, access), handler),
        )


def build_method_table(*services: Iterable[tuple[str, RpcMethod]]) -> dict[str, RpcMethod]:
    """Merge the methods of several services into one table, keyed by request path."""
    return {path: method for service in services for path, method in service}
