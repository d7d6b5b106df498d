"""Tests for logins whose ID token has no groups, with the answers that providers give at their userinfo endpoint."""

import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey

from hasys.api.schema.errors import Denied
from hasys.manager.auth.sso import ExternalIdentity
from hasys.manager.auth.sso.oidc import OidcProvider
from hasys.manager.auth.sso.settings import OpenID
from hasys.model.errors import Unavailable
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.anyio
JSON = "application/json"


class Provider(HTTPServer):
    """A provider on loopback with a fixed status, content type and body for each path."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.issuer, self.key = f"http://127.0.0.1:{self.server_port}", ECKey.generate_key("P-256", {"kid": "1"})
        names = ("authorization_endpoint", "token_endpoint", "userinfo_endpoint", "jwks_uri")
        metadata = {"issuer": self.issuer, **{name: f"{self.issuer}/{name}" for name in names}}
        self.answers = {
            "/.well-known/openid-configuration": (200, JSON, json.dumps(metadata)),
            "/jwks_uri": (200, JSON, json.dumps({"keys": [self.key.as_dict(private=False)]})),
        }

    def sign(self, **claims: Any) -> str:
        return jwt.encode({"alg": "ES256", "kid": "1"}, {"iss": self.issuer, "aud": "hasys", **claims}, self.key)

    async def log_in(self, userinfo: tuple[int, str, str], name_claim: str = "upn") -> ExternalIdentity:
        client = OidcProvider(OpenID(self.issuer, "hasys", "secret", name=name_claim), time.time)
        url, state = await client.begin_login("https://localhost/signed-on")
        token = self.sign(
            sub="1", upn="kim", exp=int(time.time()) + 600, nonce=parse_qs(urlsplit(url).query)["nonce"][0]
        )
        tokens = json.dumps({"access_token": "a", "token_type": "bearer", "id_token": token})
        self.answers |= {"/token_endpoint": (200, JSON, tokens), "/userinfo_endpoint": userinfo}
        return await client.finish_login(state, state, "code")


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, content_type, body = self.server.answers[self.path]
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(body.encode())

    do_POST = do_GET  # noqa: N815

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@pytest.fixture
def provider() -> Iterator[Provider]:
    with Provider() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


async def test_empty_refusal_of_ad_fs_leaves_the_claims_of_the_token(provider: Provider) -> None:
    identity = await provider.log_in((401, "text/html", ""))
    assert (identity.name, identity.groups) == ("kim", ())
    assert has_message(identity.warning, "oidc.userinfo_refused")
    with pytest.raises(Denied, match=pattern("oidc.name_claim_missing")):
        await provider.log_in((401, "text/html", ""), "email")


@pytest.mark.parametrize("status", [429, 503])
async def test_temporary_failure_does_not_log_the_user_in_without_groups(provider: Provider, status: int) -> None:
    with pytest.raises(Unavailable, match=f"HTTP {status}"):
        await provider.log_in((status, JSON, "{}"))


@pytest.mark.parametrize(("subject", "groups"), [("1", ("operators",)), ("2", ())])
async def test_signed_answer_counts_for_its_own_subject(provider: Provider, subject: str, groups: object) -> None:
    answer = provider.sign(sub=subject, groups=["operators"])
    assert (await provider.log_in((200, "application/jwt", answer))).groups == groups
