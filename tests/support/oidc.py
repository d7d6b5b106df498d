"""Run an OpenID Connect provider on loopback for tests."""

from collections.abc import Iterator
from contextlib import contextmanager
from operator import attrgetter
from wsgiref.types import WSGIApplication

import pytest


@contextmanager
def provider(user: str, groups: list[str]) -> Iterator[str]:
    """Yield the issuer URL of a provider that knows one user."""
    import oidc_provider_mock

    claims = oidc_provider_mock.User(sub="1", claims={"preferred_username": user, "groups": groups})
    with pytest.MonkeyPatch.context() as patch:
        _patch_mock(patch)
        with oidc_provider_mock.run_server_in_thread(user_claims=[claims]) as server:
            yield f"http://localhost:{server.server_port}"


@contextmanager
def provider_app(user: str, groups: list[str]) -> Iterator[WSGIApplication]:
    """Yield the same provider as an application, for a test that serves it at another address."""
    import oidc_provider_mock

    claims = oidc_provider_mock.User(sub="1", claims={"preferred_username": user, "groups": groups})
    with pytest.MonkeyPatch.context() as patch:
        _patch_mock(patch)
        yield oidc_provider_mock.app(user_claims=[claims])


def _patch_mock(patch: pytest.MonkeyPatch) -> None:
    """Restore the parts of the server API that Authlib 1.10 removed and the mock needs. hasys uses only the client."""
    from authlib.oauth2.rfc6749 import OAuth2Request

    for name in ("redirect_uri", "data"):
        patch.setattr(OAuth2Request, name, property(attrgetter(f"payload.{name}")), raising=False)
