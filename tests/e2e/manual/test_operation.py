"""Follow the guides to operating a cluster. They share one cluster, which runs the manual's group ``web``."""

import re
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.e2e.manual.administration import WEB, node_states, refusal, run, set_editor, wait_state
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers
from tests.support.lab.environment import lab_or_skip
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.fixture(scope="module")
def cluster(images: Images) -> Iterator[Servers]:
    with lab_or_skip() as lab:
        servers = Servers(lab, images)
        servers.create_cluster()
        servers.create_web()
        yield servers


@pytest.fixture
def servers(cluster: Servers) -> Servers:
    """Return the shared cluster with all machines on, and with ``web`` on n1."""
    for machine in cluster.machines.values():
        if not machine.machine.on:
            machine.power_on()
    if cluster.wait_redundant("web")["active"] != "n1":
        cluster["n1"].run("hasys switchover web --to n1")
    cluster.wait_page(WEB, "Hello from n1")
    return cluster


@pytest.mark.page("guides/daily-operation.md")
@pytest.mark.page("guides/test-failover.md", "Predict what happens if a server fails")
@pytest.mark.page("guides/split-brain.md", "Force a failover")
def test_daily_operation(servers: Servers, pages: Reader) -> None:
    assert re.search(r"web +Running +n1 +n2 +192\.0\.2\.100", pages.run_through("hasys status"))
    assert re.search("EXPECTED +AT MOST", pages.run_only("hasys doctor what-if"))
    pages.run_through("--dry-run")
    assert servers.get(WEB) == "Hello from n1"
    for step, node in (("monthly test", "n2"), ("--to n1", "n1"), ("hasys failover", "n2")):
        pages.run_only(step)
        servers.wait_page(WEB, f"Hello from {node}")
        servers.wait_redundant("web")
    for role, node in (("standby", "n1"), ("active", "n2")):
        run(servers, "n1", f"hasys resolve web --node n2 --role {role}")
        servers.wait_page(WEB, f"Hello from {node}")
        servers.wait_redundant("web")

    pages.run_through("hasys stop")
    assert servers.get(WEB) == ""
    pages.run_through("hasys start")
    servers.wait_page(WEB, "Hello")
    pages.run_through("hasys restart", answers="y")
    servers.wait_page(WEB, "Hello")
    run(servers, "n1", "hasys describe group web && hasys start web && hasys retry web")
    run(servers, "n1", "hasys retry web web-app")
    run(servers, "n1", "hasys describe app web-app")
    assert "GET /" in run(servers, "n1", "cat /run/hasys/shop-n1/output/web/*.log")
    run(servers, "n1", "hasys events node/n1 --limit 3 && hasys events app/web-app --limit 3")
    assert "monthly test" in pages.run_through("hasys events --history")
    assert "Mounted on" in pages.run_rest()
    assert "df -h /srv" in run(servers, "n1", "hasys events --history")


def test_edit(servers: Servers) -> None:
    command = "hasys config edit app/web-app"
    set_editor(servers, 'cat "$1"')
    assert has_message(run(servers, "n1", command), "cli_edit.cancelled")

    servers.write("n1", "/srv/edited/index.html", "Edited\n")
    change_directory = 'sed -i s,/srv/tutorial,/srv/edited, "$1"'
    set_editor(servers, f'{change_directory}; echo "  unknownField: 1" >>"$1"')
    assert has_message(run(servers, "n1", command, status=1), "cli_edit.file_kept")

    set_editor(servers, f"{change_directory}; sed s,/srv/tutorial,/srv, web.yaml | hasys apply -f -")
    assert has_message(run(servers, "n1", command, status=1), "cli_edit.conflict")
    run(servers, "n1", "hasys apply -f web.yaml --wait")

    # A switchover changes only the object's status, which is no conflict.
    set_editor(servers, f"{change_directory}; hasys switchover web --to n2; hasys switchover web --to n1")
    run(servers, "n1", command)
    servers.wait_page(WEB, "Edited")
    run(servers, "n1", "hasys apply -f web.yaml --wait")
    servers.wait_page(WEB, "Hello from n1")


def test_agent_restart_leaves_the_group_running(servers: Servers) -> None:
    """An upgrade restarts the agent, and must not raise a warning about a group that keeps serving."""

    def count_events(target: str, reason: str) -> int:
        return servers["n1"].run(f"hasys events {target} --reason {reason}").output.count(reason)

    degradations = count_events("web", "GroupDegraded")
    for _ in range(5):
        adoptions = count_events("app/web-app", "ResourceAdopted")
        servers["n1"].run("systemctl restart hasys-shop-n1-agent")
        until(lambda n=adoptions: count_events("app/web-app", "ResourceAdopted") > n, WAIT_SECONDS, "the adoption")
        assert servers.wait_redundant("web")["active"] == "n1"
    assert count_events("web", "GroupDegraded") == degradations


@pytest.mark.page(
    "advanced/access-control.md",
    "Grant a role",
    "Issue a client certificate",
    "Check a user's permissions",
    "Limit a web manager",
    "Revoke a web manager",
    "Remove a user's access",
)
def test_access_control(servers: Servers, page: Reader) -> None:
    lee = "hasys --context /root/lee/client.yaml"
    other = "{apiVersion: hasys/v1, kind: Group, metadata: {name: billing}, spec: {nodes: [{name: n1}, {name: n2}]}}"
    run(servers, "n1", f"echo '{other}' | hasys apply -f -")
    visible = page.run_through("--context")
    assert "web" in visible
    assert "billing" not in visible
    run(servers, "n1", f"{lee} switchover web --to n2")
    servers.wait_page(WEB, "Hello from n2")
    assert "is not allowed to" in refusal(servers, "n1", f"{lee} config delete group web")
    assert "does not exist, or you are not allowed to view it" in refusal(servers, "n1", f"{lee} events billing")

    token = page.run_through("manager invite").split()[-1]
    run(servers, "n2", f"hasys manager join {token} --save-to /root/office")
    assert "Editor" in page.run_through("manager list")
    page.run_rest()
    assert "office" not in run(servers, "n1", "hasys manager list")
    assert "has no access to this cluster" in refusal(servers, "n1", f"{lee} status")
    run(servers, "n1", "hasys config delete group billing")


@pytest.mark.page("advanced/certificates.md")
def test_certificates(servers: Servers, page: Reader) -> None:
    def keys() -> set[str]:
        command = "sha256sum /etc/hasys/shop/*/node.key /etc/hasys/shop/*/client.key 2>/dev/null | cut -c -64"
        return {key for machine in servers.machines.values() for key in machine.run(command).output.split()}

    servers["n2"].run("rm -r /etc/hasys/shop/ca")  # An earlier version did not copy it.
    assert "run 'hasys cluster cert fetch-ca' on n2" in servers["n1"].run("hasys doctor -o json", check=False).output
    page.run_through("hasys cluster cert fetch-ca")
    assert "on n1, n2" in servers["n1"].run("hasys doctor -o json", check=False).output

    old_keys = keys()
    assert "admin-n2" in page.run_through("hasys cluster cert show /root/renew")
    assert re.search(r"\b73[01] +valid", page.run_through("n2# hasys cluster cert show"))
    page.run_rest()
    assert len(keys() - old_keys) == len(old_keys) == 5
    assert set(node_states(servers, "n2").values()) == {"Ready"}
    assert servers.get(WEB) == "Hello from n1"

    # New connections must present the new certificate, without a restart.
    served = servers["n1"].run(
        "openssl s_client -connect 192.0.2.12:7411 -alpn h2 -cert /etc/hasys/shop/client/client.crt"
        " -key /etc/hasys/shop/client/client.key </dev/null 2>/dev/null | openssl x509"
    )
    assert served.output.strip() in servers["n2"].run("cat /etc/hasys/shop/n2/node.crt").output


@pytest.mark.page("guides/service-down.md")
@pytest.mark.page("guides/networks.md", "Unexpected failovers during VM snapshots or backups")
def test_troubleshooting(servers: Servers, pages: Reader) -> None:
    servers["n1"].run("kill $(pgrep -f 'http[.]server')")
    print(servers.wait_success("n1", "hasys describe app web-app | grep -A5 output:"))
    servers.wait_redundant("web")
    servers["n1"].power_off()
    servers.wait_page(WEB, "Hello from n2")
    assert "no keep-alive" in run(servers, "n2", "hasys status")
    servers["n1"].power_on()
    servers.wait_redundant("web")

    assert "n1 is lost: no keep-alive" in pages.run_through("hasys events --history")
    pages.run_through("profile=wan")
    assert "profile wan" in run(servers, "n1", "hasys status -o wide").splitlines()[0]
    run(servers, "n1", "hasys config set cluster profile=default")
    assert "profile wan" not in run(servers, "n1", "hasys status -o wide")
    assert "n2" in run(servers, "n1", "tar -tf hasys-support-*")
    assert "only root can read the settings in" in refusal(servers, "n1", "cd /; runuser -u nobody hasys status")
    assert servers.get(WEB) == "Hello from n2"


@pytest.mark.page(
    "guides/maintenance.md",
    "Patch both servers",
    "Reboot or repair one server",
    "Work on a running service (maintenance mode)",
    "Pause automatic failover",
    "Schedule a switchover",
    "Shut down and start the whole cluster",
)
def test_maintenance(servers: Servers, page: Reader) -> None:
    page.run_through("hasys cluster patch --status")
    servers.wait_page(WEB, "Hello from n2")
    run(servers, "n1", "hasys switchover web --to n1")
    servers.wait_redundant("web")

    assert "Drained" in page.run_through("hasys status")
    servers.wait_page(WEB, "Hello from n2")
    page.run_through("hasys maintenance off")
    assert servers.wait_redundant("web")["active"] == "n2"

    page.run_through("hasys maintenance on")
    servers["n2"].run("kill $(pgrep -f 'http[.]server')")
    servers.wait_success("n1", "hasys events web | grep RestartDeferred")
    assert servers.get(WEB) == ""
    page.run_through("hasys maintenance off")
    servers.wait_page(WEB, "Hello from n2")
    servers.wait_redundant("web")

    page.run_through("--failover-only")
    assert "automatic failover is paused" in run(servers, "n1", "hasys status")
    servers["n2"].power_off()
    wait_state(servers, "n2", "Lost")
    assert "the group is paused" in run(servers, "n1", "hasys status")
    assert servers.get(WEB) == ""
    page.run_through("hasys maintenance off")
    servers.wait_page(WEB, "Hello from n1")
    servers["n2"].power_on()
    servers.wait_redundant("web")

    page.run_through("--dry-run")
    (operation,) = re.findall(r"hasys cancel (switchover-\w+)", page.run_through("--at 02:00"))
    assert operation in run(servers, "n1", "hasys status")
    page.run_through("--cancel")
    run(servers, "n1", "hasys switchover web --at 5s")
    servers.wait_page(WEB, "Hello from n2")
    servers.wait_redundant("web")

    page.run_through("w# poweroff")
    for name in ("n2", "n1", "w"):
        servers[name].power_on()
    for name in ("n2", "n1", "w"):
        wait_state(servers, name, "Ready")
    assert "Stopped" in page.run_through("hasys status")
    assert servers.get(WEB) == ""
    page.run_rest()
    servers.wait_page(WEB, "Hello")


@pytest.mark.page(
    "advanced/quorum-override.md",
    "Recognize the loss of quorum",
    "Override the quorum",
    "Check the result",
    "End the override",
)
@pytest.mark.page("guides/split-brain.md", "Find out which writes are missing")
def test_quorum_loss(servers: Servers, pages: Reader) -> None:
    servers["w"].power_off()
    servers["n1"].power_off()
    servers.wait_success("n2", "hasys status | grep 'no quorum'")
    status = pages.run_through("hasys status")
    assert "no quorum: nothing can be changed, leases are not renewed" in status
    assert "n2 cannot reach a majority" in status
    assert "requires a majority" in refusal(servers, "n2", "hasys switchover web")

    pages.run_through("hasys failover", answers="y")
    servers.wait_page(WEB, "Hello from n2")
    assert "running on n2 under a quorum override" in pages.run_through("hasys status")
    pages.run_through("hasys resolve")
    assert servers.get(WEB) == ""

    run(servers, "n2", "hasys resolve web --node n2 --role active --yes")
    servers.wait_page(WEB, "Hello from n2")
    web_process = servers["n2"].run("pgrep -f 'http[.]server'").output
    servers["w"].power_on()
    servers.wait_success("n2", "hasys events web | grep QuorumOverrideEnded")
    events = pages.run_rest()
    assert "QuorumOverrideStarted" in events
    assert "QuorumOverrideEnded" in events
    servers["n1"].power_on()
    assert servers.wait_redundant("web")["active"] == "n2"
    assert servers["n2"].run("pgrep -f 'http[.]server'").output == web_process


@pytest.mark.page("guides/service-down.md", "Bring the service back")
def test_recover_without_a_majority(servers: Servers, page: Reader) -> None:
    servers["w"].power_off()
    servers["n1"].power_off()
    servers.wait_success("n2", "hasys status | grep 'no quorum'")
    assert servers.get(WEB) == ""

    page.run_through("hasys recover", answers="yes")
    servers.wait_page(WEB, "Hello from n2")

    for name in ("w", "n1"):
        servers[name].power_on()
    assert servers.wait_redundant("web", "n2")["active"] == "n2"
