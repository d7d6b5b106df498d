"""What a call looks like to the services: who asks, from where, and the table of all calls by their path."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.schema.errors import Denied
from hasys.manager.accounts import User
from hasys.manager.sessions import NotAuthenticated, Session
from hasys.manager.v1 import manager_pb2


class AccessLevel(Enum):
    """Who may use a service."""

    ANONYMOUS = "anybody"
    USER = "whoever has logged in"
    ADMINISTRATOR = "administrators of the manager"


@dataclass(slots=True)
class Requester:
    """Whose browser, or program, this is."""

    address: str
    user_agent: str = ""
    user: User | None = None
    session: Session | None = None
    cookie_secret: str | None = None
    """For the browser to keep from now on; empty: it forgets the one that it has."""

    @property
    def name(self) -> str:
        """Raises :class:`NotAuthenticated`."""
        return self.current_user.name

    @property
    def current_user(self) -> User:
        """Raises :class:`NotAuthenticated`."""
        if self.user is None:
            raise NotAuthenticated("log in first")
        return self.user

    def authorize(self, level: AccessLevel) -> None:
        """Raises ``Denied``."""
        if level is not AccessLevel.ANONYMOUS and self.current_user.locked:
            raise NotAuthenticated("this account is locked: ask an administrator")
        if level is AccessLevel.ADMINISTRATOR and not self.current_user.administrator:
            raise Denied("that is for administrators of the manager")


@dataclass(frozen=True, slots=True)
class RpcMethod:
    """One call: its messages, who may use it, and the function that answers."""

    request_type: type[Message]
    access: AccessLevel
    handler: Callable[[Any, Requester], Awaitable[Message]]


def service_methods(service: object, access: AccessLevel, **overrides: AccessLevel) -> Iterator[tuple[str, RpcMethod]]:
    """The calls of the service of the schema that is named like the class. ``overrides``: calls with other needs."""
    descriptor = manager_pb2.DESCRIPTOR.services_by_name[type(service).__name__]
    for rpc in descriptor.methods:
        name = re.sub(r"\B([A-Z])", r"_\1", rpc.name).lower()
        handler = getattr(service, name)
        yield (
            f"{descriptor.full_name}/{rpc.name}",
            RpcMethod(GetMessageClass(rpc.input_type), overrides.get(name, access), handler),
        )


def build_method_table(*services: Iterable[tuple[str, RpcMethod]]) -> dict[str, RpcMethod]:
    """By the path that the page uses."""
    return {path: method for service in services for path, method in service}
