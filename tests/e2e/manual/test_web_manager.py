"""Follow the guides about the web manager, with a real browser. The tests share one cluster."""

import csv
import io
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from hasys.lab.shell import LabError
from hasys.manager.auth import totp
from tests.e2e.browser.navigation import open_view
from tests.e2e.manual import browser as ui
from tests.e2e.manual import identity_servers as company
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import ADDRESSES, WAIT_SECONDS, Servers
from tests.support.certs import issue, make_ca
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.manager import Receiver

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.filterwarnings("ignore:.*deprecated")]

WEB, MANAGER = "http://192.0.2.100:8080/", "https://n3:7443"
HOSTS = {"n1": ADDRESSES["n1"], "n3": ADDRESSES["n3"], "n4": ADDRESSES["n4"], company.OIDC_HOST: company.ADDRESS}


@pytest.fixture(scope="module")
def servers(images: Images) -> Iterator[Servers]:
    """Yield the manual's cluster with the group ``web``, and the machine n3 for the manager."""
    with lab_or_skip() as lab:
        shared = Servers(lab, images)
        shared.boot("n3")
        shared.create_cluster()
        shared.create_web()
        yield shared


@pytest.fixture
def browser(servers: Servers, tmp_path: Path) -> Iterator[Browser]:
    """Yield a browser on the lab's client. Afterward, remove the manager and its data for the next test."""
    with ui.browser_in(f"/run/netns/{servers.lab.client.netns}", HOSTS, tmp_path) as running:
        yield running
        ui.close_tabs(running)
    servers["n3"].run("hasys manager install --remove && rm -rf /var/lib/{,private/}hasys-manager")


@pytest.fixture
def admin(servers: Servers, browser: Browser) -> Page:
    """Install the manager, add the cluster, and return the tab of the administrator ``kim``."""
    headings = ["Install the manager on a separate machine", "Add a cluster"]
    return install_manager(Reader(servers, "guides/web-manager.md", headings), browser)


def install_manager(page: Reader, browser: Browser) -> Page:
    tab = ui.redeem_link(browser, ui.find_link(page.run_through("install --start")), username="kim")
    output = page.run_through("hasys manager invite")
    open_view(tab, "en", "menu.clusters")
    ui.click(tab, "Add cluster")
    tab.get_by_label("Paste the command's output").fill(output)
    ui.confirm(tab, "Add cluster")
    expect(tab.get_by_role("dialog")).to_be_hidden()
    ui.navigate(tab, "Overview")
    ui.expect_group(tab, "web")
    ui.expect_live(tab)
    return tab


def switch_over(servers: Servers, tab: Page) -> None:
    """Move ``web`` in the manager, and check that the other server responds."""
    target = {"n1": "n2", "n2": "n1"}[servers.wait_redundant("web")["active"]]
    ui.navigate(tab, "web")
    ui.click(tab, "Switch over")
    expect(tab.get_by_role("dialog").get_by_text("Expected impact")).to_be_visible()
    ui.confirm(tab, "Switch over")
    expect(tab.get_by_role("dialog").get_by_text("Done")).to_be_visible()
    tab.keyboard.press("Escape")
    servers.wait_page(WEB, f"Hello from {target}")


@pytest.mark.page(
    "guides/web-manager.md",
    "Install the manager on a separate machine",
    "Add a cluster",
    "Back up the manager",
    "Remove a cluster or uninstall the manager",
)
@pytest.mark.page("guides/users.md", "Reset a forgotten password")
def test_web_manager(servers: Servers, pages: Reader, browser: Browser) -> None:
    admin = install_manager(pages, browser)
    assert re.search(r"office +Editor +\d{4}-", pages.run_through("hasys manager list"))

    ui.navigate(admin, "Users")
    ui.click(admin, "Add user")
    admin.get_by_role("dialog").get_by_label("Username").fill("lee")
    ui.confirm(admin, "Add user")
    user = ui.redeem_link(browser, admin.get_by_role("dialog").get_by_text("/enter#").inner_text())
    expect(user.get_by_role("link", name="web", exact=True)).to_have_count(0)
    admin.keyboard.press("Escape")
    admin.get_by_role("region", name="Accounts").get_by_role("button", name="Grant role").click()
    admin.get_by_role("dialog").get_by_label("Operator", exact=True).check()
    ui.confirm(admin, "Grant role")
    servers["n1"].run(admin.get_by_text(re.compile(r"^hasys (?:manager )?approve \w+$")).inner_text() + " --yes")
    expect(admin.get_by_role("dialog")).to_have_count(0)
    ui.expect_group(user, "web")

    switch_over(servers, user)
    expect(user.get_by_role("region", name="Recent operations")).to_contain_text("lee")
    user.close()

    admin = ui.redeem_link(browser, ui.find_link(pages.run_only("hasys manager link")), password="a new password")

    pages.run_through("systemctl start")
    assert "./manager.db" in servers["n3"].run("tar -tzf /root/hasys-manager.tar.gz").output
    admin = ui.log_in(browser, MANAGER, "kim", "a new password")
    ui.expect_group(admin, "web")

    pages.run_through("hasys manager revoke")
    expect(admin.get_by_role("main").get_by_text(re.compile("Its last response was at"))).to_be_visible()
    ui.navigate(admin, "shop")
    ui.click(admin, "Remove from manager")
    admin.get_by_label("Type shop to confirm").fill("shop")
    ui.confirm(admin, "Remove from manager")
    expect(admin.get_by_role("navigation").get_by_text("shop")).to_have_count(0)
    assert not servers["n3"].run("find /var/lib/hasys-manager/ -name client.key").output

    pages.run_rest()
    assert servers["n3"].run(f"curl -sk {MANAGER}", check=False).status != 0
    servers["n3"].run("test -f /var/lib/hasys-manager/manager.db")
    assert "Hello" in servers.get(WEB)


@pytest.mark.page("guides/web-manager.md", "Install the manager on one of your servers")
@pytest.mark.page("guides/users.md", "Change the ceiling")
def test_manager_on_a_node_needs_only_the_browser(servers: Servers, pages: Reader, browser: Browser) -> None:
    try:
        admin = ui.redeem_link(browser, ui.find_link(pages.run_through("install --start")), username="kim")
        ui.expect_group(admin, "web")
        ui.navigate(admin, "Users")
        expect(admin.get_by_text("Administrators can make every change")).to_be_visible()
        pages.run_rest()
        expect(admin.get_by_text("no user has a higher role than Editor")).to_be_visible()
    finally:
        servers["n1"].run("hasys manager install --remove; hasys manager revoke manager", check=False)


@pytest.mark.page("guides/users.md", "Approve a task")
def test_task_runs_after_approval(servers: Servers, page: Reader, admin: Page) -> None:
    ui.navigate(admin, "shop")
    admin.get_by_role("link", name="Backup and restore").click()
    for label in ("Passphrase", "Confirm passphrase"):
        admin.get_by_label(label, exact=True).fill(ui.PASSWORD)
    ui.click(admin, "Create backup")
    page.values["k7m2xq"] = admin.get_by_text(re.compile(r"^hasys (?:manager )?approve \w+$")).inner_text().split()[-1]
    assert "kim via office" in page.run_through("hasys manager approve", answers="y\n")
    expect(admin.locator("[data-task-state=Succeeded]")).to_be_visible()
    admin.reload()
    ui.navigate(admin, "Tasks")
    admin.get_by_role("table").get_by_role("button").first.click()
    with admin.expect_download() as download:
        admin.get_by_role("dialog").get_by_role("button", name="Download").click()
    assert download.value.path().stat().st_size
    ui.confirm(admin, "Close")
    ui.navigate(admin, "Users")
    expect(admin.get_by_role("region", name="Audit log")).to_contain_text(page.values["k7m2xq"])


@pytest.mark.page(
    "advanced/access-control.md", "Configure the login methods", "Grant permissions", "Turn off single sign-on"
)
def test_single_sign_on(servers: Servers, page: Reader, browser: Browser, admin: Page, tmp_path: Path) -> None:
    page.values["/realms/plant"] = ""  # The test's provider has no realms.
    with company.identity_servers(servers, "n3", tmp_path):
        page.run_through("hasys apply -f operators.yaml")
        ldap_user = ui.log_in(browser, MANAGER, company.LDAP_USER)
        ui.expect_group(ldap_user, "web")
        oidc_user = ui.open_tab(browser, MANAGER)
        ui.click(oidc_user, f"Log in with {company.OIDC_HOST}")
        ui.click(oidc_user, "1")  # This button is on the provider's page.
        ui.expect_group(oidc_user, "web")

        ui.navigate(admin, "Users")
        for name in (company.LDAP_USER, company.OIDC_USER):
            row = admin.get_by_role("region", name="Accounts").get_by_role("listitem").filter(has_text=name)
            expect(row).to_contain_text(re.compile("Directory groups: operators.*Operator"))
        ui.click(admin, f"Edit account {company.OIDC_USER}")
        admin.get_by_role("menuitem", name="Lock", exact=True).click()
        expect(oidc_user.get_by_role("heading", name="Log in")).to_be_visible()

        servers["n3"].run("echo 'saml: {}' >>/var/lib/hasys-manager/sign-on.yaml")
        admin.reload()
        expect(admin.get_by_role("alert").filter(has_text="sign-on.yaml")).to_be_visible()
        servers["n3"].run("sed -i /saml/d /var/lib/hasys-manager/sign-on.yaml")

        page.run_rest()
        expect(ui.log_in(browser, MANAGER, company.LDAP_USER).get_by_role("alert")).to_be_visible()
        ui.expect_group(ui.log_in(browser, MANAGER, "kim"), "web")


def test_manager_history(servers: Servers, admin: Page) -> None:
    switch_over(servers, admin)
    expect(admin.get_by_role("dialog")).to_be_hidden()

    ui.navigate(admin, "Events")
    admin.get_by_text("1 hour", exact=True).click()
    search, empty = admin.get_by_label("Search events").first, admin.get_by_text("No matching events.")
    search.fill("gateway n2")
    expect(empty).to_be_visible()
    search.fill("person:kim")
    expect(empty).to_be_hidden()
    expect(admin).to_have_url(re.compile("find=person"))
    search.blur()
    ui.click(admin, "Export")
    with admin.expect_download() as download:
        admin.get_by_role("menuitem", name="CSV").click()
    _, *rows = csv.reader(io.StringIO(download.value.path().read_text("utf-8-sig")))
    assert rows
    assert all("kim" in " ".join(row) for row in rows)

    ui.click(admin, "Retained for 400 days")
    admin.get_by_label("Event retention (days)").fill("30")
    ui.click(admin, "Change")
    expect(admin.get_by_role("button", name="Retained for 30 days")).to_be_visible()

    ui.navigate(admin, "Move history")
    move = admin.get_by_role("main").get_by_role("listitem").filter(has_text="kim").first
    expect(move).to_contain_text(re.compile("n[12] → n[12]"))
    move.get_by_role("button", name="duration by phase").click()
    expect(move.get_by_text("Show only moves of web")).to_be_visible()
    assert "kim" in servers["n1"].run("hasys events --history web").output

    ui.navigate(admin, "Availability")
    expect(admin.get_by_role("row").filter(has_text="%")).to_contain_text("web")
    expect(admin.get_by_role("columnheader", name="Planned downtime", exact=True)).to_be_visible()
    expect(admin.get_by_role("button", name="Print")).to_be_enabled()


@pytest.mark.page("guides/users.md", "Log in after losing the authenticator app")
def test_second_factor(page: Reader, admin: Page, browser: Browser) -> None:
    admin.get_by_role("button", name="Account menu for kim").click()
    admin.get_by_role("menuitem", name="Your account").click()
    ui.click(admin, "Set up authenticator app")
    key = admin.locator("a[href^='otpauth:']").inner_text().replace(" ", "")
    admin.get_by_label("Authentication code").fill(totp.generate_code(key, totp.time_step(time.time()) + 1))
    ui.click(admin, "Turn on")
    ui.click(admin, "I have saved them")
    page.run_through("reset-second-factor")
    ui.log_in(browser, MANAGER, "kim")


@pytest.mark.page("guides/alerts.md", "Send alerts while the manager is down", "Remove a notifier")
def test_notifications(servers: Servers, page: Reader, admin: Page) -> None:
    receiver = Receiver(servers.lab, company.ADDRESS)
    ui.navigate(admin, "Notifications")
    admin.get_by_role("region", name="Contacts").get_by_role("button", name="Add").click()
    admin.get_by_role("menuitem", name="Webhook").click()
    admin.get_by_role("dialog").get_by_label(re.compile("^Name")).fill("on-call")
    admin.get_by_role("dialog").get_by_label(re.compile("^URL")).fill(receiver.url)
    ui.confirm(admin, "Send test message")
    expect(admin.get_by_text("Accepted by the receiver")).to_be_visible()
    ui.confirm(admin, "Save")
    rules = admin.get_by_role("region", name="Notification rules")
    expect(rules).to_contain_text("on-call: warning and critical events, all groups and nodes, at any time")
    expect(admin.get_by_role("dialog")).to_be_hidden()
    ui.click(admin, "Test")
    expect(admin.get_by_text("Accepted by the receiver")).to_be_visible()
    assert [alert.sender for alert in receiver.alerts] == [ADDRESSES["n3"]] * 2

    ui.navigate(admin, "web")
    admin.get_by_role("link", name="Silence", exact=True).click()
    ui.click(admin, "Silence")
    ui.click(admin, "Delete web (shop)")
    expect(admin.get_by_text("No active silences.")).to_be_visible()

    tokens = [page.run_through(label).splitlines()[-1] for label in ("notifier invite", "invite notifier-n2")]
    page.run_through("notifier join", answers="\n".join(tokens))
    assert re.search(r"on-call +sent", page.run_through("notifier test"))
    assert receiver.alerts[-1].sender == ADDRESSES["n2"]
    assert re.search(r"n2 +shop +\d{4}-", page.run_through("notifier list"))

    servers["n3"].run("systemctl stop hasys-manager")
    start = time.monotonic()
    servers["w"].power_off()
    try:
        assert receiver.wait("NodeLost", start, WAIT_SECONDS).sender == ADDRESSES["n2"]
    finally:
        servers["w"].power_on()
    servers["n3"].run("systemctl start hasys-manager")
    servers.wait_redundant("web")

    page.run_rest()
    assert "no contacts" in servers["n2"].run("hasys manager notifier test", check=False).output
    assert servers["n2"].run("systemctl cat hasys-notifier", check=False).status != 0

    admin.reload()
    ui.click(admin, "Delete on-call")
    expect(admin.get_by_text("No contacts exist yet")).to_be_visible()
    expect(rules).not_to_contain_text("on-call")


def is_trusted(servers: Servers, ca: Path, host: str) -> bool:
    """Return whether a client that trusts only ``ca`` accepts the manager's certificate for ``host``."""
    options = ("--silent", "--fail", "--noproxy", "*", "--resolve", f"n3:7443:{ADDRESSES['n3']}", "--cacert", str(ca))
    try:
        servers.lab.client.run("curl", *options, f"https://{host}:7443/")
    except LabError:
        return False
    return True


@pytest.mark.page("advanced/manager-https.md")
def test_manager_https(servers: Servers, page: Reader, browser: Browser, tmp_path: Path) -> None:
    link = ui.find_link(servers["n3"].run("hasys manager install --start").output)
    admin = ui.redeem_link(browser, link, username="kim")
    self_signed = tmp_path / "self-signed.crt"
    self_signed.write_text(servers["n3"].run("cat /var/lib/hasys-manager/page.crt").output)
    files = issue(make_ca("company"), tmp_path, "n3")
    servers.boot("n4", software=["nginx-light"])
    for machine in ("n3", "n4"):
        servers.write(machine, "/etc/ssl/manager.crt", files.certificate.read_text())
        servers.write(machine, "/etc/ssl/manager.key", files.key.read_text())
        servers[machine].run("chmod 600 /etc/ssl/manager.key")

    page.run_through("--certificate")
    assert is_trusted(servers, files.ca, "n3")
    page.run_through("install --start")
    assert not is_trusted(servers, files.ca, "n3")
    assert is_trusted(servers, self_signed, "n3")
    assert is_trusted(servers, self_signed, ADDRESSES["n3"])

    page.run_rest()
    ui.expect_live(admin)
    proxied = ui.log_in(browser, "https://n4/hasys/", "kim")
    ui.expect_live(proxied)
    ui.navigate(proxied, "Users")
    expect(proxied).to_have_url("https://n4/hasys/people")
    expect(proxied.get_by_role("region", name="Audit log").get_by_role("listitem").first).to_contain_text("192.0.2.200")
