"""Tests for serving the static files of the built web UI and of the online help."""

import gzip
import os
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.routes import SECURITY_HEADERS, Routes

pytestmark = pytest.mark.anyio
SCRIPT = b"console.log('a page')"


@pytest.fixture
def web_root(tmp_path: Path) -> Path:
    assets = tmp_path / "page" / "assets"
    assets.mkdir(parents=True)
    (tmp_path / "secret.txt").write_text("not of the page")
    (tmp_path / "page" / "index.html").write_text("<p>the page</p>")
    (assets / "index-1.js.gz").write_bytes(gzip.compress(SCRIPT))
    return tmp_path / "page"


@pytest.fixture
def help_dir(web_root: Path) -> Path:
    directory = web_root.with_name("help")
    (directory / "ko").mkdir(parents=True)
    for name in ("index.html", "ko/index.html"):
        (directory / f"{name}.gz").write_bytes(gzip.compress(name.encode()))
    return directory


async def get(
    root: Path, path: str, accept_encoding: str = "", prefix: str = "", etag: str = ""
) -> tuple[int, dict[str, str], bytes]:
    """Request ``path`` through ASGI and return the status, the headers and the body."""
    unused: Any = None
    routes = Routes(
        unused, unused, ClusterRegistry(root, lambda: 0.0), {}, lambda: 0.0, root, help_dir=root.with_name("help")
    )
    messages: list[Any] = []
    scope = {
        "type": "http", "method": "GET", "path": path, "raw_path": path.encode(), "query_string": b"", "root_path": "",
        "headers": [
            (b"accept-encoding", accept_encoding.encode()), (b"x-forwarded-prefix", prefix.encode()),
            (b"if-none-match", etag.encode()),
        ],
    }  # fmt: skip

    async def receive() -> dict[str, Any]:
        await anyio.sleep_forever()  # The browser sends no body and stays connected.
        raise AssertionError

    async def send(message: Any) -> None:
        messages.append(message)

    await routes.create_app()(scope, receive, send)
    headers = {name.decode(): value.decode() for name, value in messages[0]["headers"]}
    return messages[0]["status"], headers, b"".join(chunk.get("body", b"") for chunk in messages[1:])


async def test_script_is_served_compressed_and_cacheable(web_root: Path) -> None:
    status, headers, body = await get(web_root, "/assets/index-1.js", "gzip, br")
    assert (status, gzip.decompress(body)) == (200, SCRIPT)
    assert headers["content-encoding"] == "gzip"
    assert headers["content-type"].startswith("text/javascript")
    assert "immutable" in headers["cache-control"]


async def test_script_is_decompressed_when_client_does_not_accept_gzip(web_root: Path) -> None:
    status, headers, body = await get(web_root, "/assets/index-1.js")
    assert (status, body) == (200, SCRIPT)
    assert "content-encoding" not in headers


@pytest.mark.parametrize("path", ["/", "/clusters/demo", "/../secret.txt"])
async def test_other_paths_serve_index_page(web_root: Path, path: str) -> None:
    status, headers, body = await get(web_root, path)
    assert (status, body) == (200, b"<p>the page</p>")
    assert "script-src" not in headers["content-security-policy"]
    assert headers["cache-control"] == "no-cache"


async def test_asset_of_older_build_returns_404(web_root: Path) -> None:
    assert (await get(web_root, "/assets/index-0.js"))[0] == 404


@pytest.mark.parametrize(
    ("header", "prefix"), [("", ""), ("/ops/hasys/", "/ops/hasys"), ('/"><script>', ""), ("//evil.example", "")]
)
async def test_index_page_uses_valid_reverse_proxy_prefix(web_root: Path, header: str, prefix: str) -> None:
    (web_root / "index.html").write_text('<meta name="root" content="" /><script src="./theme.js">')
    _, _, body = await get(web_root, "/clusters/demo", prefix=header)
    assert body.decode() == f'<meta name="root" content="{prefix}" /><script src="{prefix}/theme.js">'


@pytest.mark.usefixtures("help_dir")
async def test_help_has_same_security_headers_as_application(web_root: Path) -> None:
    status, headers, body = await get(web_root, "/help/ko/index.html")
    assert (status, body, headers["content-type"]) == (200, b"ko/index.html", "text/html; charset=utf-8")
    assert {name: headers[name.lower()] for name in SECURITY_HEADERS} == SECURITY_HEADERS


@pytest.mark.usefixtures("help_dir")
@pytest.mark.parametrize(("path", "page"), [("", ""), ("/", ""), ("/ko", "ko/"), ("/ko/", "ko/")])
async def test_help_directory_redirects_to_its_index_below_proxy_prefix(web_root: Path, path: str, page: str) -> None:
    status, headers, _ = await get(web_root, f"/help{path}", prefix="/ops")
    assert (status, headers["location"]) == (307, f"/ops/help/{page}index.html")


@pytest.mark.usefixtures("help_dir")
@pytest.mark.parametrize("name", ["missing.html", "../secret.txt", "../page", "x" * 300], ids=lambda name: name[:20])
async def test_name_that_is_not_in_help_returns_404(web_root: Path, name: str) -> None:
    assert (await get(web_root, f"/help/{name}"))[0] == 404


async def test_cached_help_page_is_sent_again_only_after_it_changes(web_root: Path, help_dir: Path) -> None:
    etag = (await get(web_root, "/help/index.html", "gzip"))[1]["etag"]
    status, _, body = await get(web_root, "/help/index.html", "gzip", etag=etag)
    assert (status, body) == (304, b"")
    (help_dir / "index.html.gz").write_bytes(gzip.compress(b"the page of the next version"))
    assert (await get(web_root, "/help/index.html", "gzip", etag=etag))[0] == 200


async def test_missing_help_names_the_make_target(web_root: Path) -> None:
    status, _, body = await get(web_root, "/help/")
    assert (status, b"make docs" in body) == (503, True)


async def test_changed_help_page_is_sent_although_size_and_time_are_the_same(web_root: Path, help_dir: Path) -> None:
    """A build with a fixed SOURCE_DATE_EPOCH gives the files of every version the same time."""
    page, etag = help_dir / "index.html.gz", ""
    for text in (b"wait 3 s", b"wait 5 s"):
        page.write_bytes(gzip.compress(text))
        os.utime(page, (0, 0))
        status, headers, _ = await get(web_root, "/help/index.html", "gzip", etag=etag)
        assert status == 200
        etag = headers["etag"]


@pytest.mark.usefixtures("help_dir")
async def test_missing_help_page_links_to_the_contents(web_root: Path) -> None:
    status, headers, body = await get(web_root, "/help/guides/renamed.html", prefix="/ops")
    assert (status, headers["content-type"]) == (404, "text/html; charset=utf-8")
    assert b'href="/ops/help/index.html"' in body
