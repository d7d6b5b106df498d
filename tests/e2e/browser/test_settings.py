"""Test changing settings and creating a service in the browser, without knowledge of manifests."""

import re
from contextlib import suppress

import pytest
from playwright.sync_api import Page, expect

from hasys.lab.cluster import CommandFailed, address_manifest, application_manifest, group_manifest
from tests.e2e.browser.navigation import visit
from tests.e2e.browser.protecting import finish_task
from tests.e2e.browser.rights import SetCeiling
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@proves("F12")
def test_wizard_creates_a_service_that_runs_and_can_be_moved(page: Page, cluster: Cluster) -> None:
    visit(page, "/new?way=questions")
    page.get_by_label("Display name").fill("메모")
    expect(page.get_by_label("Technical name")).to_have_value("memo")
    review = page.get_by_role("button", name="Review and save")
    page.get_by_label("Command").fill("slep infinity")
    for address, error in (
        ("10.77.0.100/24", "Group web already has this address"),
        ("10.77.0.150", english("format.prefix_missing", text="'10.77.0.150'", address="10.77.0.150", length=24)),
    ):
        page.get_by_label("Virtual IP").fill(address)
        review.click()
        expect(page.get_by_role("alert")).to_contain_text(f"Virtual IP memo-ip \u203a Address: {error}")
    page.get_by_label("Virtual IP").fill("10.77.0.150/24")
    review.click()
    expect(page.get_by_role("dialog")).to_contain_text("n2 has no executable program \u201cslep\u201d")
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_disabled()
    page.get_by_role("button", name="Continue editing").click()
    page.get_by_label("Command").fill("sleep infinity")
    page.get_by_label("Virtual IP").fill(f"{cluster.lab.client.address()}/24")
    review.click()
    expect(page.get_by_role("alert")).to_contain_text(cluster.lab.client.mac())
    page.get_by_label("Virtual IP").fill("10.77.0.150/24")
    review.click()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text(re.compile("The service is running on n[12]"))).to_be_visible()
    expect(page.get_by_role("button", name="Switch over")).to_be_visible()
    cluster.wait_running("memo")

    page.get_by_role("navigation").get_by_role("link", name="메모").click()
    expect(page.get_by_role("heading", level=1, name="메모")).to_be_visible()
    expect(page.get_by_role("main")).to_contain_text(re.compile("메모 .* on n[12]"))
    visit(page, "/clusters/demo/groups/memo/settings?tab=remove")
    page.get_by_role("button", name="Delete group").click()
    page.get_by_role("dialog").get_by_role("textbox").fill("memo")
    page.keyboard.press("Enter")
    expect(page.get_by_role("navigation").get_by_role("link", name="메모")).to_have_count(0)


def sleeper_manifest(group: str, seconds: str) -> str:
    return application_manifest(["sleep", seconds], f"{group}-app", group, {"after": []})


def test_wizard_does_not_replace_a_group_that_was_created_after_the_review(page: Page, cluster: Cluster) -> None:
    visit(page, "/new?way=questions")
    page.get_by_label("Display name").fill("erp")
    page.get_by_label("Command").fill("sleep 2000")
    page.get_by_role("button", name="Review and save").click()
    expect(save := page.get_by_role("button", name="Save", exact=True)).to_be_enabled()
    cluster.apply(group_manifest("erp") + sleeper_manifest("erp", "1000"))
    save.click()
    expect(page.get_by_role("alert")).to_contain_text(english("validation.name_exists"))
    assert "1000" in cluster.hasys("config", "get", "application", "erp-app", "-o", "yaml")
    cluster.hasys("config", "delete", "group", "erp")


def test_wizard_does_not_save_a_directory_that_a_node_lacks(page: Page) -> None:
    visit(page, "/new?way=questions")
    page.get_by_label("Display name").fill("files")
    page.get_by_label("What to run").first.click()
    page.get_by_role("option", name="Nothing, only data").click()
    page.get_by_label("Directory", exact=True).fill("/srv/missing")
    page.get_by_role("radio", name="n2").check()
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_role("alert")).to_contain_text("n2 has no directory /srv/missing")
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_disabled()


def test_edit_outlasts_a_visit_to_the_flow_and_never_undoes_a_later_change(page: Page, cluster: Cluster) -> None:
    cluster.apply(group_manifest("crm") + sleeper_manifest("crm", "1000"))
    visit(page, "/clusters/demo/groups/crm/settings")
    page.get_by_label("Display name").fill("Customers")
    page.get_by_role("link", name="Resource flow").click()
    expect(page.locator("[data-id=crm-app]")).to_be_visible()
    expect(page.get_by_text("One unsaved change")).to_be_visible()
    cluster.apply(sleeper_manifest("crm", "2000"))
    page.go_back()
    expect(page.get_by_label("Display name")).to_have_value("Customers")
    assert not page.evaluate("dispatchEvent(new Event('beforeunload', {cancelable: true}))"), "a reload must ask"
    page.get_by_role("button", name="Review and save").click()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_role("alert")).to_contain_text("Another user changed these settings")
    assert "2000" in cluster.hasys("config", "get", "application", "crm-app", "-o", "yaml")
    cluster.hasys("config", "delete", "group", "crm")


@proves("F11")
def test_dependency_editor_rejects_a_cycle_and_removes_an_edge_without_restart(page: Page, cluster: Cluster) -> None:
    visit(page, "/clusters/demo/groups/report/flow")
    arrows = page.locator(".react-flow__edge")
    expect(arrows).to_have_count(1)
    page.locator("[data-id=report-app] .source").drag_to(page.locator("[data-id=report-ip] .target"))
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    arrows.click(force=True)
    page.keyboard.press("Delete")
    expect(arrows).to_have_count(0)
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_text("No running resources are interrupted")).to_be_visible()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    expect(arrows).to_have_count(0)
    assert cluster.wait_running("report") == "n2"


def test_directory_that_a_node_cannot_replicate_is_not_added(page: Page, cluster: Cluster) -> None:
    (file := cluster.machine("n1").disk / "refused").symlink_to(cluster.machine("n1").disk)
    visit(page, "/clusters/demo/groups/report/flow")
    page.get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="Replicated directory").click()
    page.get_by_role("dialog").get_by_role("textbox", name=re.compile("^(Path|Directory)")).fill(str(file))
    page.get_by_role("button", name="Done").click()
    page.get_by_role("button", name="Review and save").click()
    page.get_by_role("button", name="Save", exact=True).click()
    assert english("directory_replica.not_a_directory", path=str(file)) in finish_task(page, "en", state="Failed")
    assert str(file) not in cluster.hasys("config", "get", "directories", "-o", "yaml")


@proves("F12")
def test_editor_saves_cluster_settings_with_one_approval(page: Page, cluster: Cluster, set_ceiling: SetCeiling) -> None:
    set_ceiling("editor")
    original = cluster.hasys("config", "get", "cluster", "demo", "-o", "yaml")
    visit(page, "/clusters/demo/settings")
    page.get_by_text("Advanced:").click()
    field = page.get_by_label("Leader fallback")
    before = field.input_value()
    field.fill("425ms")
    request_approval(page)
    finish_task(page, "en", lambda code: cluster.hasys("manager", "approve", code, "--yes"))
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    assert "leaderFallback: 425ms" in cluster.hasys("config", "get", "cluster", "demo", "-o", "yaml")
    page.get_by_role("button", name="Revert in form").first.click()
    expect(field).to_have_value(before)
    cluster.apply(re.sub(r".*resourceVersion.*\n", "", original))


def request_approval(page: Page) -> None:
    page.get_by_role("button", name="Review and save").click()
    page.get_by_role("button", name="Request approval").click()


@pytest.mark.deep
def test_approved_command_change_is_refused_after_a_typo_or_a_concurrent_change(
    page: Page, cluster: Cluster, set_ceiling: SetCeiling
) -> None:
    def approve(code: str) -> None:
        with suppress(CommandFailed):  # The dialog shows the outcome.
            cluster.hasys("manager", "approve", code, "--yes")

    def change_command(command: str) -> None:
        page.locator("[data-id=job-app]").click()
        page.get_by_label("Command", exact=False).fill(command)
        page.get_by_role("button", name="Done").click()
        request_approval(page)

    def apply_job(seconds: str) -> None:
        job = group_manifest("job") + address_manifest("10.77.0.151/24", "job-ip", "job")
        cluster.apply(job + application_manifest(["sleep", seconds], "job-app", "job"))

    apply_job("1000")
    set_ceiling("editor")
    visit(page, "/clusters/demo/groups/job/flow")
    change_command("slep 2000")
    assert "n1 has no executable program 'slep'" in finish_task(page, "en", approve, "Failed")
    change_command("sleep 2000")
    expect(page.locator("[data-task-state=WaitingForApproval]")).to_be_visible()
    apply_job("3000")
    assert "Application/job-app was changed" in finish_task(page, "en", approve, "Failed")
    page.get_by_role("button", name="Discard").click()
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    change_command("sleep 4000")
    finish_task(page, "en", approve)
    assert "4000" in cluster.hasys("config", "get", "application", "job-app", "-o", "yaml")
    cluster.hasys("config", "delete", "group", "job")


def test_error_opens_the_tab_that_has_the_field(page: Page) -> None:
    visit(page, "/clusters/demo/groups/web/settings?tab=failover")
    page.get_by_text("Advanced:").click()
    page.get_by_label("Time allowed for stopping").fill("soon")
    page.get_by_role("tab", name="General").click()
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_role("alert")).to_contain_text("Group web \u203a Failover \u203a Time allowed for stopping: ")
    expect(page.get_by_label("Time allowed for stopping")).to_be_visible()


@proves("F5")
def test_acknowledged_problem_needs_no_attention_until_it_is_withdrawn(page: Page, cluster: Cluster) -> None:
    """The problem is that group ``report`` has no second node."""
    visit(page, "/clusters/demo/groups/report")
    page.get_by_role("button", name="Acknowledge").click()
    page.get_by_label("Comment").fill("a server comes on Monday")
    page.keyboard.press("Enter")
    acknowledgment = page.get_by_role("button", name="demo: a server comes on Monday")
    expect(acknowledgment).to_be_visible()
    visit(page, "/")
    expect(page.get_by_role("button", name="1 Acknowledged")).to_be_visible()
    visit(page, "/clusters/demo/groups/report")
    acknowledgment.click()
    page.get_by_role("button", name="Withdraw").click()
    expect(page.get_by_role("main").get_by_role("button", name="Acknowledge")).to_be_visible()


def test_module_form_reports_a_missing_answer_and_a_taken_address(page: Page) -> None:
    visit(page, "/new?way=module")
    page.get_by_placeholder("Select a module").click()
    page.get_by_role("option", name="MariaDB or MySQL").click()
    page.get_by_role("radio", name="n1").check()
    preview = page.get_by_role("button", name="Show the proposal")
    preview.click()
    expect(page.get_by_text(english("module_parameter.required"))).to_be_visible()
    page.get_by_label("Virtual IP (an unused address)").fill("10.77.0.100/24")
    preview.click()
    expect(page.get_by_text("Group web already has this address")).to_be_visible()
