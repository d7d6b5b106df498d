"""Parse ``sign-on.yaml`` in the manager's data directory. The field names of the classes are the keys of that file."""

from dataclasses import MISSING, dataclass, fields
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml

from hasys.config.node_yaml_parser import read_yaml
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused

_LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")


@dataclass(frozen=True, slots=True)
class OpenID:
    """The settings for an OpenID Connect provider, such as Keycloak, Entra ID, Google or GitLab."""

    issuer: str
    client: str
    secret: str = ""
    title: str = ""
    """The label of the login button."""
    scope: str = "openid profile email"
    name: str = ""
    """The claim that holds the user name for the manager and for the clusters. Users must not be able to edit it.

    Empty selects ``preferred_username``, which many providers let them edit.
    """
    groups: str = "groups"
    """The claim that holds the user's directory groups."""
    authority: str = ""
    """The file with the CA certificate of the provider. Empty selects the CAs that the machine trusts."""

    @property
    def name_claim(self) -> str:
        return self.name or "preferred_username"


@dataclass(frozen=True, slots=True)
class Ldap:
    """The settings for an LDAP server, such as OpenLDAP, Active Directory or FreeIPA."""

    server: str
    user: str
    """The template for the bind name, such as ``uid={name},ou=people,dc=example,dc=com`` or ``{name}@example.com``."""
    base: str
    """The base DN below which users and groups are searched."""
    authority: str = ""


@dataclass(frozen=True, slots=True)
class SignOnSettings:
    """The content of sign-on.yaml. A login method that is not configured is None."""

    openid: OpenID | None = None
    ldap: Ldap | None = None


def is_loopback(url: str) -> bool:
    """Return whether the URL points to this machine, so that unencrypted traffic does not cross a network."""
    return urlsplit(url).hostname in _LOOPBACK_HOSTS


def load_settings(path: Path) -> SignOnSettings:
    """Read and validate the file. Raises ``ConfigRefused``."""
    try:
        raw = read_yaml(path.read_text("utf-8"))
    except (OSError, UnicodeDecodeError, yaml.YAMLError) as error:
        raise ConfigRefused(
            msg("sso.file_unreadable", "cannot read {path}: {output}", path=path, output=str(error).splitlines()[0])
        ) from None
    if not isinstance(raw, dict) or not raw or not raw.keys() <= {"openid", "ldap"}:
        raise ConfigRefused(msg("sso.section_missing", t"{path}: expected openid, ldap, or both"))
    openid = _parse_section(path, "openid", OpenID, raw["openid"]) if "openid" in raw else None
    ldap = _parse_section(path, "ldap", Ldap, raw["ldap"]) if "ldap" in raw else None
    if openid and not (openid.issuer.startswith("https://") or is_loopback(openid.issuer)):
        raise ConfigRefused(
            msg("sso.issuer_not_https", t"{path}: openid.issuer: {openid.issuer!r} must begin with https://")
        )
    if ldap and urlsplit(ldap.server).scheme not in ("ldap", "ldaps"):
        raise ConfigRefused(
            msg(
                "sso.ldap_server_invalid",
                t"{path}: ldap.server: {ldap.server!r} must be ldaps://HOST, or ldap://HOST for StartTLS",
            )
        )
    if ldap and ldap.user.count("{name}") != 1:
        raise ConfigRefused(
            msg(
                "sso.ldap_user_invalid",
                "{path}: ldap.user: {user!r} must contain {marker} once, in place of the user name",
                path=path,
                user=ldap.user,
                marker="{name}",
            )
        )
    return SignOnSettings(openid, ldap)


def _parse_section[Section: ("OpenID", "Ldap")](
    path: Path, section: str, section_type: type[Section], raw: Any
) -> Section:
    is_required = {field.name: field.default is MISSING for field in fields(section_type)}
    if not isinstance(raw, dict):
        raise ConfigRefused(
            msg(
                "sso.section_invalid",
                "{path}: {section}: expected the fields {names}",
                path=path,
                section=section,
                names=", ".join(is_required),
            )
        )
    for key, value in raw.items():
        if key not in is_required:
            raise ConfigRefused(
                msg(
                    "sso.field_unknown",
                    "{path}: {section}.{key}: unknown field; valid fields are {names}",
                    path=path,
                    section=section,
                    key=key,
                    names=", ".join(is_required),
                )
            )
        if not isinstance(value, str) or not value:
            raise ConfigRefused(msg("sso.field_not_string", t"{path}: {section}.{key}: must be a non-empty string"))
    for key, required in is_required.items():
        if required and key not in raw:
            raise ConfigRefused(msg("sso.field_missing", t"{path}: {section}.{key}: required field is missing"))
    return section_type(**raw)
