"""``sign-on.yaml`` in the manager's folder."""

from __future__ import annotations

from dataclasses import MISSING, dataclass, fields
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import yaml

from hasys.config.reading import read_yaml
from hasys.model.errors import ConfigRefused

_Section = TypeVar("_Section", "OpenID", "Ldap")
_LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")


@dataclass(frozen=True, slots=True)
class OpenID:
    """A provider of OpenID Connect: Keycloak, Entra ID, Google, GitLab."""

    issuer: str
    client: str
    secret: str = ""
    title: str = ""
    """On the button."""
    scope: str = "openid profile email"
    name: str = "preferred_username"
    """Claim that people are known by here, and in the clusters."""
    groups: str = "groups"
    """Claim with the groups of the directory."""
    authority: str = ""
    """File with the certificate that signed the provider's; empty: those that the machine trusts."""


@dataclass(frozen=True, slots=True)
class Ldap:
    """A server of LDAP: OpenLDAP, Active Directory, FreeIPA."""

    server: str
    user: str
    """With whom the server is asked: uid={name},ou=people,dc=example,dc=com, or {name}@example.com."""
    base: str
    """Where people and groups are looked for."""
    authority: str = ""


@dataclass(frozen=True, slots=True)
class SignOnSettings:
    """Of both; None: not used."""

    openid: OpenID | None = None
    ldap: Ldap | None = None


def is_loopback(url: str) -> bool:
    """On this machine nobody else reads what is sent in the clear."""
    return urlsplit(url).hostname in _LOOPBACK_HOSTS


def load_settings(path: Path) -> SignOnSettings:
    """Raises ``ConfigRefused``."""
    try:
        raw = read_yaml(path.read_text("utf-8"))
    except (OSError, UnicodeDecodeError, yaml.YAMLError) as error:
        raise ConfigRefused(f"{path}: cannot be read: {str(error).splitlines()[0]}") from None
    if not isinstance(raw, dict) or not raw or not raw.keys() <= {"openid", "ldap"}:
        raise ConfigRefused(f"{path}: expected openid, ldap, or both")
    openid = _parse_section(path, "openid", OpenID, raw["openid"]) if "openid" in raw else None
    ldap = _parse_section(path, "ldap", Ldap, raw["ldap"]) if "ldap" in raw else None
    if openid and not (openid.issuer.startswith("https://") or is_loopback(openid.issuer)):
        raise ConfigRefused(f"{path}: openid.issuer: {openid.issuer!r}: an address that begins with https:// is needed")
    if ldap and urlsplit(ldap.server).scheme not in ("ldap", "ldaps"):
        raise ConfigRefused(f"{path}: ldap.server: {ldap.server!r}: write ldaps://HOST, or ldap://HOST for StartTLS")
    if ldap and ldap.user.count("{name}") != 1:
        raise ConfigRefused(f"{path}: ldap.user: {ldap.user!r}: write {{name}} where the name of the person belongs")
    return SignOnSettings(openid, ldap)


def _parse_section(path: Path, section: str, section_type: type[_Section], raw: Any) -> _Section:
    is_required = {field.name: field.default is MISSING for field in fields(section_type)}
    if not isinstance(raw, dict):
        raise ConfigRefused(f"{path}: {section}: expected {', '.join(is_required)}")
    for key, value in raw.items():
        if key not in is_required:
            raise ConfigRefused(f"{path}: {section}.{key}: unknown field; known are {', '.join(is_required)}")
        if not isinstance(value, str) or not value:
            raise ConfigRefused(f"{path}: {section}.{key}: expected text")
    for key, required in is_required.items():
        if required and key not in raw:
            raise ConfigRefused(f"{path}: {section}.{key}: missing")
    return section_type(**raw)
