"""Authenticate users by binding to an LDAP server with their name and password."""

import asyncio
import re
import ssl
from contextlib import suppress
from typing import Any

from ldap3 import AUTO_BIND_NONE, BASE, NONE, Connection, Server, Tls
from ldap3.core.exceptions import LDAPException, LDAPInvalidCredentialsResult, LDAPOperationResult
from ldap3.protocol.formatters.formatters import format_sid
from ldap3.utils.conv import escape_filter_chars
from ldap3.utils.dn import escape_rdn

from hasys.api.schema.errors import Denied
from hasys.manager.auth.sso.identity import ExternalIdentity, make_identity
from hasys.manager.auth.sso.settings import Ldap, is_loopback
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.util.verifying_tls import create_verifying_context

_TIMEOUT_SECONDS = 5
_GROUP_FILTER = "(|(member={entry})(uniqueMember={entry})(memberUid={name})(member:1.2.840.113556.1.4.1941:={entry}))"
"""Matches the groups of a user. The last clause finds nested groups and works only in Active Directory."""
_PRIMARY_GROUP_ATTRIBUTES = ("objectSid", "primaryGroupID", "gidNumber")
_ACCOUNT_ERRORS = {
    "530": msg("ldap.outside_logon_hours", "the account is not allowed to log in at this time"),
    "531": msg("ldap.workstation_restricted", "the account is not allowed to log in from this machine"),
    "532": msg("ldap.password_expired", "the password has expired; change it in the directory service"),
    "533": msg("ldap.account_disabled", "the account is disabled"),
    "701": msg("ldap.account_expired", "the account has expired"),
    "773": msg("ldap.password_change_required", "the password must be changed in the directory service first"),
}
"""The Active Directory error codes for an account that cannot log in although its password is correct."""


class _VerifiedTls(Tls):  # type: ignore[misc]  # ldap3 has no type annotations
    """Lets ``ssl`` verify the server's name. The check in ldap3 rejects every IP address."""

    def wrap_socket(self, connection: Any, do_handshake: bool = False) -> None:
        context = create_verifying_context(self.ca_certs_file)
        connection.socket = context.wrap_socket(
            connection.socket, server_hostname=connection.server.host, do_handshake_on_connect=do_handshake
        )


class LdapAuthenticator:
    """Authenticates users against one LDAP server."""

    def __init__(self, settings: Ldap) -> None:
        self._settings = settings

    async def authenticate(self, name: str, password: str) -> ExternalIdentity | None:
        """Return the user's identity, or None if the name or the password is wrong.

        Raises ``Denied`` if Active Directory reports that the account cannot log in, and ``Unavailable`` if the server
        cannot be queried.
        """
        if not name or not password:
            return None  # a server would accept an empty password as an anonymous bind
        try:
            return await asyncio.to_thread(self._bind_and_search, name, password)
        except LDAPInvalidCredentialsResult as error:
            match = re.search(r"\bdata ([0-9a-f]+)", str(error.message))
            if match and (reason := _ACCOUNT_ERRORS.get(match[1])):
                raise Denied(
                    msg("ldap.login_refused", t"{self._settings.server} refused the login: {reason}")
                ) from None
            return None
        except (LDAPException, OSError) as error:
            reason = (str(error) or type(error).__name__).splitlines()[0]
            raise Unavailable(
                msg(
                    "ldap.server_unavailable",
                    "cannot authenticate with {server}: {output}",
                    server=self._settings.server,
                    output=reason,
                )
            ) from None

    def _bind_and_search(self, name: str, password: str) -> ExternalIdentity | None:
        template = self._settings.user
        is_dn = "=" in template
        bind_name = template.format(name=escape_rdn(name) if is_dn else name)
        connection = Connection(
            self._create_server(), bind_name, password, auto_bind=AUTO_BIND_NONE, receive_timeout=_TIMEOUT_SECONDS,
            read_only=True, raise_exceptions=True, auto_referrals=False,
        )  # fmt: skip
        try:
            if self._settings.server.startswith("ldap:") and not is_loopback(self._settings.server):
                connection.start_tls()
            connection.bind()
            return self._search_identity(connection, bind_name, is_dn)
        finally:
            if connection.socket is not None:
                connection.socket.close()  # unbind() leaves the socket open if it never connected

    def _search_identity(self, connection: Any, bind_name: str, is_dn: bool) -> ExternalIdentity | None:
        """Return the bound user's groups, and the name as the directory spells it.

        LDAP ignores case, so KIM and kim would otherwise become two accounts in the manager.
        """
        if is_dn:
            match = re.search(r"(\w+)=\{name\}", self._settings.user)
            attributes, search_filter = [match.group(1) if match else "uid"], "(objectClass=*)"
            connection.search(bind_name, search_filter, BASE, attributes=[*attributes, *_PRIMARY_GROUP_ATTRIBUTES])
        else:  # kim@example.com or PLANT\kim; the userPrincipalName may differ
            attributes, short_name = (
                ["userPrincipalName", "sAMAccountName"],
                re.split(r"[@\\]", bind_name)[0 if "@" in bind_name else -1],
            )
            escaped = (escape_filter_chars(bind_name), escape_filter_chars(short_name))
            connection.search(
                self._settings.base,
                "(|(userPrincipalName={})(sAMAccountName={}))".format(*escaped),
                attributes=[*attributes, *_PRIMARY_GROUP_ATTRIBUTES],
            )
        entries = [item for item in connection.response if item["type"] == "searchResEntry"]
        exact = [item for item in entries if _first_value(item, attributes[0]).casefold() == bind_name.casefold()]
        if len(entries := exact or entries) != 1:
            return None
        name = (
            _first_value(entries[0], attributes[0]).partition("@")[0]
            if exact or is_dn
            else _first_value(entries[0], attributes[-1])
        )
        if not name:
            return None
        search_filter = _GROUP_FILTER.format(
            entry=escape_filter_chars(entries[0]["dn"]), name=escape_filter_chars(name)
        )
        search_filter = f"(|{search_filter}{_primary_group_clauses(connection, entries[0])})"
        connection.search(self._settings.base, search_filter, attributes=["cn"])
        groups = [item["attributes"]["cn"] for item in connection.response if item["type"] == "searchResEntry"]
        return make_identity(name, (item for cn in groups for item in (cn if isinstance(cn, list) else [cn])))

    def _create_server(self) -> Server:
        tls = _VerifiedTls(validate=ssl.CERT_REQUIRED, ca_certs_file=self._settings.authority or None)
        return Server(self._settings.server, tls=tls, get_info=NONE, connect_timeout=_TIMEOUT_SECONDS)


def _primary_group_clauses(connection: Any, user: Any) -> str:
    """Return the filters for a user's primary group, which does not list the user, and for the groups around it."""
    user_sids, group_id = user["raw_attributes"].get("objectSid"), _first_value(user, "primaryGroupID")
    if not (user_sids and group_id.isdecimal()):
        number = _first_value(user, "gidNumber")
        return f"(&(objectClass=posixGroup)(gidNumber={number}))" if number.isdecimal() else ""
    sid = f"{str(format_sid(user_sids[0])).rpartition('-')[0]}-{group_id}"
    clauses = [f"(objectSid={escape_filter_chars(sid)})"]
    with suppress(LDAPOperationResult):  # The user may not be allowed to read the group.
        connection.search(f"<SID={sid}>", "(objectClass=group)", BASE)  # It can lie outside of the configured base.
        names = [item["dn"] for item in connection.response if item["type"] == "searchResEntry"]
        clauses += [f"(member:1.2.840.113556.1.4.1941:={escape_filter_chars(name)})" for name in names]
    return "".join(clauses)


def _first_value(entry: Any, attribute: str) -> str:
    """Return the first value of an attribute, or "" if the entry has none."""
    value = entry["attributes"].get(attribute) or ""
    return str(value[0] if isinstance(value, list) else value)
