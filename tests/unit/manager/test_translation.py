"""Tests for the translation of responses, errors and the live stream for the browser."""

import json
from datetime import UTC
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response
from starlette.websockets import WebSocket, WebSocketDisconnect

from hasys.api.schema.errors import Fault, Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.visibility import Visibility
from hasys.manager import translation
from hasys.manager.auth.accounts import User
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.history.export import export_events
from hasys.manager.notifications.channels.webhook import build_payload
from hasys.manager.notifications.message_format import MessageFormatter
from hasys.manager.routes import JSON, PROTOBUF, SESSION_COOKIE, Routes
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.translation import translate_response
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.util.i18n import Catalog
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

pytestmark = pytest.mark.anyio

# The catalog's English differs from that of the message, so a translation proves that the code was used.
CATALOG = Catalog({"test.stopped\x04{group} halted": "{group} 그룹 중지", "Running": "실행 중"})
STOPPED, KOREAN = msg("test.stopped", "{group} was stopped", group="web"), "web 그룹 중지"


@pytest.fixture(autouse=True)
def catalog(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(translation, "korean_catalog", lambda: CATALOG)


@pytest.fixture
def routes(tmp_path: Path) -> Routes:
    async def authenticate(secret: str) -> Any:
        return SimpleNamespace(user_name="kim", digest="digest")

    async def find(name: str) -> User:
        return User(name)

    sessions: Any = SimpleNamespace(
        authenticate=authenticate, get=lambda _: None, is_recently_authenticated=lambda _: False
    )
    accounts: Any = SimpleNamespace(find=find, revision=0)
    clusters = ClusterRegistry(tmp_path, lambda: 0.0)
    return Routes(
        accounts, sessions, clusters, {}, lambda: 0.0, tmp_path, lambda live: set_prose(live, trouble=STOPPED)
    )


def make_status() -> api.StatusResponse:
    group = api.GroupView(name="web", phase="Running", reason=STOPPED, codes=encode_codes(STOPPED))
    return api.StatusResponse(groups=[group])


def make_event() -> objects.Event:
    regarding = objects.Key(kind="Node", name="n1")
    return objects.Event(type="Warning", regarding=regarding, message=STOPPED, codes=encode_codes(STOPPED))


async def call(routes: Routes, result: api.StatusResponse | Exception, headers: dict[str, str]) -> Response:
    """Run an RPC whose handler returns or raises ``result``."""

    async def serve(requester: Requester) -> api.StatusResponse:
        if isinstance(result, Exception):
            raise result
        return result

    raw = [(name.lower().encode(), value.encode()) for name, value in {"Content-Type": PROTOBUF, **headers}.items()]
    return await routes._handle_rpc(Request({"type": "http", "headers": raw}), serve)


async def test_prose_is_translated_in_a_copy_and_labels_stay_english(routes: Routes) -> None:
    status = make_status()
    response = await call(routes, status, {"Hasys-Language": "ko"})
    assert [*api.StatusResponse.FromString(bytes(response.body)).groups] == [
        api.GroupView(name="web", phase="Running", reason=KOREAN)
    ]
    assert status == make_status()


@pytest.mark.parametrize("headers", [{}, {"Accept-Language": "ko"}, {"Hasys-Language": "en"}, {"Hasys-Language": "x"}])
async def test_response_is_english_unless_korean_is_requested(routes: Routes, headers: dict[str, str]) -> None:
    response = await call(routes, make_status(), headers)
    assert api.StatusResponse.FromString(bytes(response.body)) == make_status()


async def test_json_response_has_no_codes(routes: Routes) -> None:
    response = await call(routes, make_status(), {"Content-Type": JSON})
    assert json.loads(bytes(response.body)) == {"groups": [{"name": "web", "phase": "Running", "reason": STOPPED}]}


async def test_error_and_its_faults_are_translated(routes: Routes) -> None:
    error = Invalid([Fault(Ref("Group", "", "web"), "spec", STOPPED)], STOPPED)
    response = await call(routes, error, {"Hasys-Language": "ko"})
    refusal = pb.Refusal.FromString(bytes(response.body))
    assert (response.status_code, refusal.code) == (400, "invalid")
    assert (refusal.message, refusal.faults.faults[0].message) == (KOREAN, KOREAN)


@pytest.mark.parametrize(("query", "expected"), [(b"language=ko", KOREAN), (b"", STOPPED)])
async def test_live_stream_uses_the_requested_language(routes: Routes, query: bytes, expected: str) -> None:
    received: list[pb.Live] = []

    async def send(message: Any) -> None:
        if message["type"] == "websocket.send":
            received.append(pb.Live.FromString(message["bytes"]))
            raise WebSocketDisconnect

    async def receive() -> dict[str, str]:
        return {"type": "websocket.connect"}

    scope = {"type": "websocket", "query_string": query, "headers": [(b"cookie", f"{SESSION_COOKIE}=x".encode())]}
    await routes._serve_live_updates(WebSocket(scope, receive, send))
    assert [message.trouble for message in received] == [expected]


def test_redacted_text_loses_its_codes_and_other_text_keeps_them() -> None:
    def hiding(name: str) -> Visibility:
        return Visibility(lambda group: False, lambda: [name])

    node = api.NodeView(message=STOPPED, codes=encode_codes(STOPPED))
    set_prose(node.guard, message=STOPPED)
    redacted_event, redacted_node = hiding("web").filtered(make_event()), hiding("web").filtered(node)
    assert (redacted_event.codes, redacted_node.codes, redacted_node.guard.codes) == ("", "", "")
    assert "web" not in translate_response(redacted_event, "ko").message
    own = api.GroupView(name="web", reason=STOPPED, codes=encode_codes(STOPPED))
    assert translate_response(hiding("db").filtered(own), "ko").reason == KOREAN


def test_export_translates_events_by_their_codes() -> None:
    stored: Any = SimpleNamespace(cluster="c1", event=make_event())
    assert KOREAN in export_events("csv", [stored], str, UTC, "ko").decode()
    assert STOPPED in export_events("csv", [stored], str, UTC, "en").decode()


def test_notification_is_translated_by_codes_and_webhook_omits_them() -> None:
    incident = pb.Incident(grade="Warning", events=[make_event()])
    message = MessageFormatter(pb.Contact(language="ko")).incident_message([incident], "id", 0.0)
    assert KOREAN in message.subject
    assert "codes" not in json.dumps(build_payload(message))
    assert get_prose(message.incidents[0].events[0], "message").code == "test.stopped"
