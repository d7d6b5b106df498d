"""LDAP: who can log in to the directory with his name and password is who he says."""

from __future__ import annotations

import asyncio
import re
import ssl
from typing import Any

from ldap3 import AUTO_BIND_NONE, BASE, NONE, Connection, Server, Tls
from ldap3.core.exceptions import LDAPException, LDAPInvalidCredentialsResult
from ldap3.utils.conv import escape_filter_chars
from ldap3.utils.dn import escape_rdn

from hasys.api.schema.errors import Denied
from hasys.manager.signon.member import Member, member
from hasys.manager.signon.settings import Ldap, is_here
from hasys.model.errors import Unavailable

_TIMEOUT = 5
_GROUPS = "(|(member={entry})(uniqueMember={entry})(memberUid={name})(member:1.2.840.113556.1.4.1941:={entry}))"
"""The last one is known to Active Directory alone: groups that his groups are in."""
_ENDED = {
    "530": "the account may not be used at this time", "531": "the account may not be used from here",
    "532": "the password has expired: change it there", "533": "the account is disabled",
    "701": "the account has expired", "773": "choose a new password there first",
}  # fmt: skip
"""What Active Directory says of an account whose password was right."""


class _VerifiedTls(Tls):  # type: ignore[misc]  # ldap3 has no type annotations
    """Lets ``ssl`` verify the server's name. From Python 3.12 on, the check of ldap3 rejects every IP address."""

    def wrap_socket(self, connection: Any, do_handshake: bool = False) -> None:
        context = ssl.create_default_context(cafile=self.ca_certs_file)
        connection.socket = context.wrap_socket(
            connection.socket, server_hostname=connection.server.host, do_handshake_on_connect=do_handshake
        )


class Directory:
    """One server."""

    def __init__(self, settings: Ldap) -> None:
        self._settings = settings

    async def ask(self, name: str, password: str) -> Member | None:
        """None: the name or the password is wrong. Raises ``Unavailable``."""
        if not name or not password:
            return None  # a server takes a name without a password for nobody, and says yes
        try:
            return await asyncio.to_thread(self._ask, name, password)
        except LDAPInvalidCredentialsResult as error:
            found = re.search(r"\bdata ([0-9a-f]+)", str(error.message))
            if found and (why := _ENDED.get(found[1])):
                raise Denied(f"{self._settings.server} does not let you in: {why}") from None
            return None
        except (LDAPException, OSError) as error:
            why = (str(error) or type(error).__name__).splitlines()[0]
            raise Unavailable(f"{self._settings.server} does not say who you are: {why}") from None

    def _ask(self, name: str, password: str) -> Member | None:
        user = self._settings.user
        is_entry = "=" in user
        who = user.format(name=escape_rdn(name) if is_entry else name)
        connection = Connection(
            self._server(), who, password, auto_bind=AUTO_BIND_NONE, receive_timeout=_TIMEOUT, read_only=True,
            raise_exceptions=True, auto_referrals=False,
        )  # fmt: skip
        try:
            if self._settings.server.startswith("ldap:") and not is_here(self._settings.server):
                connection.start_tls()
            connection.bind()
            return self._look(connection, who, is_entry)
        finally:
            if connection.socket is not None:
                connection.socket.close()  # unbind() leaves it open when it was never connected

    def _look(self, connection: Any, who: str, is_entry: bool) -> Member | None:
        """His name as the directory spells it: it takes KIM for kim, and here they would be two."""
        if is_entry:
            named = re.search(r"(\w+)=\{name\}", self._settings.user)
            fields, wanted = [named.group(1) if named else "uid"], "(objectClass=*)"
            connection.search(who, wanted, BASE, attributes=fields)
        else:  # kim@example.com or PLANT\kim; his userPrincipalName may be another one
            fields, short = ["userPrincipalName", "sAMAccountName"], re.split(r"[@\\]", who)[0 if "@" in who else -1]
            pair = (escape_filter_chars(who), escape_filter_chars(short))
            connection.search(
                self._settings.base, "(|(userPrincipalName={})(sAMAccountName={}))".format(*pair), attributes=fields
            )
        found = [one for one in connection.response if one["type"] == "searchResEntry"]
        exact = [one for one in found if _first(one, fields[0]).casefold() == who.casefold()]
        if len(found := exact or found) != 1:
            return None
        name = _first(found[0], fields[0]).partition("@")[0] if exact or is_entry else _first(found[0], fields[-1])
        if not name:
            return None
        wanted = _GROUPS.format(entry=escape_filter_chars(found[0]["dn"]), name=escape_filter_chars(name))
        connection.search(self._settings.base, wanted, attributes=["cn"])
        groups = [one["attributes"]["cn"] for one in connection.response if one["type"] == "searchResEntry"]
        return member(name, (one for cn in groups for one in (cn if isinstance(cn, list) else [cn])))

    def _server(self) -> Server:
        tls = _VerifiedTls(validate=ssl.CERT_REQUIRED, ca_certs_file=self._settings.authority or None)
        return Server(self._settings.server, tls=tls, get_info=NONE, connect_timeout=_TIMEOUT)


def _first(entry: Any, field: str) -> str:
    """Value of a field; empty: it has none."""
    found = entry["attributes"].get(field) or ""
    return str(found[0] if isinstance(found, list) else found)
