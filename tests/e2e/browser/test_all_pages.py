"""Visit every page and tab in both languages and at two widths, while the cluster is healthy and while it fails.

The cluster is the README's pair. Only the state ``no-quorum`` has a witness, because the page does not report the loss
of a peer as a lost quorum. ``make screenshots`` runs the same visits and saves what they show.
"""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from hasys.lab import database
from hasys.lab.cluster import address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.feed import Status
from tests.e2e.browser.conftest import PORT, UI_TIMEOUT_MS, VIP
from tests.e2e.browser.demo_manager import run_manager
from tests.e2e.browser.page_checks import (
    count_requests,
    find_faults,
    has_english_sentence,
    has_raw_key,
    page_paths,
    wait_until_loaded,
)
from tests.proofs import proves
from tests.support.lab import replicated_directory
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.pair import start_pair

PARAMETERS = {"cluster": ["demo"], "group": ["shop", "db"], "node": ["n1"]}
"""The values for the parameters in the paths of the pages."""
STATES = {"healthy": "pair", "node-lost": "pair", "no-quorum": "witness"}
"""The cluster of each state."""


def _start_with_witness(lab: Lab) -> Cluster:
    cluster = Cluster(lab)
    cluster.start()
    cluster.wait_ready()
    # Otherwise the last node could continue alone, depending on the time between the two losses.
    name = cluster.status()["cluster"]["name"]
    cluster.apply(f"apiVersion: hasys/v1\nkind: Cluster\nmetadata: {{name: {name}}}\nspec: {{lastNode: Stop}}\n")
    return cluster


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Yield a cluster of this module's own, with a replicated directory, a database and a group on one node."""
    with lab_or_skip() as lab:
        demo = start_pair(lab) if request.param == "pair" else _start_with_witness(lab)
        replicated_directory.mount_node_disks(demo)
        lab.record.data.chmod(0o711)  # The database user must reach its data directory.
        for name in demo.nodes:
            database.install(demo.machine(name), starts=name == "n1")
        n1, manifest = demo.machine("n1"), lab.record.data / "db.yaml"
        new = demo.command("new", "postgresql", "--address", "10.77.0.102/24", "--save-to", str(manifest))
        n1.run("env", f"HOME={n1.disk}", *new)
        demo.apply(manifest.read_text())
        demo.apply(replicated_directory.manifest("10.77.0.101"))
        demo.apply(
            group_manifest("web", nodes={"n1": 0})
            + address_manifest(f"{VIP}/24")
            + application_manifest(["python3", "-m", "http.server", str(PORT), "--directory", "/srv"])
        )
        for group in PARAMETERS["group"]:
            demo.wait_redundant(group, timeout=90)
        yield demo


@pytest.fixture(scope="module")
def url(cluster: Cluster) -> Iterator[str]:
    with run_manager(cluster, VIP, PORT) as link:
        yield link


def _has_taken_over(status: Status) -> bool:
    views = [group_of(status, group) for group in PARAMETERS["group"]]
    return all(view.get("active") == "n2" and view["phase"] == "Running" for view in views)


@pytest.fixture(scope="module")
def state(request: pytest.FixtureRequest, cluster: Cluster, url: str) -> str:
    """Bring the healthy cluster into one of ``STATES``."""
    if request.param != "healthy":
        cluster.lab.power_off("n1")
    if request.param == "node-lost":
        cluster.wait_now(_has_taken_over, 90, "n2 to take over")
    if request.param == "no-quorum":
        for group in PARAMETERS["group"]:
            cluster.wait_running(group, "n2", timeout=90)
        cluster.lab.power_off("w")
    return str(request.param)


def _open_tabs(page: Page) -> Iterator[str]:
    """Show each tab of the page in turn, and yield a suffix for its name. A page without tabs counts as one."""
    yield ""
    tabs = page.get_by_role("main").get_by_role("tab", disabled=False)
    for index in range(1, tabs.count()):
        tabs.nth(index).click()
        expect(tabs.nth(index)).to_have_attribute("aria-selected", "true")
        wait_until_loaded(page, UI_TIMEOUT_MS)
        yield f"-tab{index + 1}"


@proves("F14")
@pytest.mark.lab
@pytest.mark.deep
@pytest.mark.timeout(900)
@pytest.mark.skipif(not database.version(), reason="needs PostgreSQL")
@pytest.mark.parametrize("language", ["en", "ko"])
@pytest.mark.parametrize(("state", "cluster"), STATES.items(), ids=list(STATES), indirect=True, scope="module")
def test_every_page_fits_the_window_and_is_translated(
    context: BrowserContext, url: str, state: str, language: str
) -> None:
    expect.set_options(timeout=UI_TIMEOUT_MS)
    page = context.new_page()
    count_requests(page)
    page.goto(url)
    expect(page.get_by_role("table").get_by_text("shop", exact=True).first).to_be_visible()
    banner = {"node-lost": "is down|중단되었습니다", "no-quorum": "lost its quorum|과반수를 잃었습니다"}.get(state)
    faults: dict[str, str] = {}
    for path in page_paths(PARAMETERS):
        page.evaluate(
            "path => history.pushState(null, '', path)", path
        )  # Follow a link, which is faster than a reload.
        wait_until_loaded(page, UI_TIMEOUT_MS)
        if banner:
            expect(page.locator("[data-level=critical]").filter(has_text=re.compile(banner))).to_be_visible()
        for tab in _open_tabs(page):
            name = f"{state}-{path.strip('/').replace('/', '-') or 'overview'}{tab}"
            for fault in find_faults(page, name, language):
                faults.setdefault(fault, name)
    assert not faults, "\n".join(f"{name}: {fault}" for fault, name in faults.items())


@pytest.mark.parametrize(
    ("text", "is_english", "is_key"),
    [
        ("n1: no keep-alive for 0.7 s, so it is lost", True, False),
        ("n2 노드: the replica is behind", True, False),
        ("'hasys data rebuild db n2' 명령을 실행하십시오", False, False),
        ("Debian GNU/Linux 12 (bookworm)", False, False),
        ("서비스 중단: db, shop, web", False, False),
        ("alert.down", False, True),
        ("원인: overview.runsOn", False, True),
        ("{{group}} 그룹", False, True),
        ("/etc/hasys/node.yaml", False, False),
    ],
)
def test_checks_recognize_untranslated_text(text: str, is_english: bool, is_key: bool) -> None:
    assert (has_english_sentence(text), has_raw_key(text)) == (is_english, is_key)
