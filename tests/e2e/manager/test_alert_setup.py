"""Test that one command sets up email alerts that survive the loss of the manager's server."""

import asyncio
import re
import shlex
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from aiosmtpd.smtp import SMTP

from hasys.lab import booted
from hasys.lab.cluster import hasys_command
from hasys.lab.shell import in_netns, until
from tests.support.lab import joining
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.manager import Receiver
from tests.support.lab.pair import GatewayCluster
from tests.support.lab.protected_manager import PASSWORD, Browser
from tests.support.manager.notifications.mailbox import Mailbox
from tests.support.messages import has_message

PROGRAM = """#!/usr/bin/python3
import json, os, urllib.request
urllib.request.urlopen("{url}", json.dumps(dict(sms=os.environ["HASYS_SMS"], uid=os.geteuid())).encode())
"""


def _start_mail_server(lab: Lab) -> Mailbox:
    mailbox, loop = Mailbox(), asyncio.new_event_loop()
    listener = in_netns(lab.client.netns, lambda: socket.create_server((lab.client.address(), 25)))
    server = loop.run_until_complete(
        loop.create_server(lambda: SMTP(mailbox, hostname="mail", loop=loop), sock=listener)
    )
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()

    def stop() -> None:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        server.close()
        loop.close()

    lab.on_close(stop)
    return mailbox


@pytest.mark.deep
@pytest.mark.timeout(900)
def test_one_command_reports_the_death_of_the_managers_server() -> None:
    with lab_or_skip() as lab:
        cluster, mailbox = GatewayCluster(lab, "wan"), _start_mail_server(lab)
        lab.record.data.chmod(0o711)
        with skip_without_systemd():
            booted.start(cluster, whole=True)

        def shell(node: str, command: str) -> str:
            output = cluster.machine(node).run("sh", "-c", f"({command}) 2>&1", timeout=300)
            print(output)
            return " ".join(output.split())

        for node in cluster.nodes:
            shell(node, "install -d -m 700 /var/lib/private")
            booted.disk_at(cluster.machine(node), "/var/lib/private")
        cluster.wait_ready(120)
        alerts = shlex.join(cluster.command("manager", "alerts", "--yes"))
        with_mail = f"{alerts} --mail kim@example.com --smtp {lab.client.address()}"

        assert has_message(shell("n1", f"! {with_mail}"), "alert_setup.plain_relay")
        shell("n1", "! systemctl cat hasys-manager")
        output = shell("n1", f"{with_mail} --smtp-security none")
        assert has_message(output, "alert_setup.done")
        assert mailbox.recipients == [["kim@example.com"]] * 2
        assert has_message(shell("n2", f"! {alerts}"), "alert_setup.other_manager")

        shell("n1", f"{alerts} --remove")
        shell("n2", "! systemctl cat hasys-notifier && ! test -e /var/lib/private/hasys-notifier")
        shell("n1", f"{alerts} --mail lee@example.com")
        assert sorted(mailbox.recipients[2:]) == [["kim@example.com"]] * 2 + [["lee@example.com"]] * 2

        gateway, browser = Receiver(lab), Browser(lab, cluster.machine("n1").address())
        for node in cluster.nodes:
            script = shlex.quote(PROGRAM.format(url=gateway.url))
            shell(node, f"echo {script} | install -D -m 755 /dev/stdin /etc/hasys-alerts/sms")
        browser.call("Door/Enter", token=re.findall(r"/enter#(\S+)", output)[0], name="kim", password=PASSWORD)
        browser.call("Notifications/PutContact", name="agent", language="ko", command={"program": "sms"})
        request = {"method": "POST", "format": "json", "charset": "utf-8", "body": '{"sms": "{{sms}}"}'}
        browser.call("Notifications/PutContact", name="sms", language="en", http={"url": gateway.url, **request})
        shell("n1", alerts)
        assert len(gateway.alerts) == 4

        lab.power_off("n1")
        until(lambda: len(gateway.alerts) >= 6, 90, "an alert from the program and from the request")
        for sms in gateway.alerts[4:6]:
            assert (sms.sender, "n1" in sms.body["sms"]) == (cluster.machine("n2").address(), True), sms
        assert 0 not in [sms.body.get("uid") for sms in gateway.alerts]
        alert = until(
            lambda: next((mail for mail in mailbox.mails[10:] if "n1" in mail.get_content()), None), 90, "an alert"
        )
        assert alert is not None
        print(alert["Subject"], alert.get_content())
        assert has_message(alert.get_content(), "notification.sent_by_notifier", node="n2")


@pytest.mark.deep
@pytest.mark.timeout(900)
@pytest.mark.parametrize("server", ["n2", "n3"])
def test_advice_after_the_replacement_of_the_managers_server_restores_the_alerts(server: str) -> None:
    """The new manager is on the server of the notifier, or on the new server.

    The cluster has a witness, because the test changes the members as soon as a node is off.
    """
    with lab_or_skip() as lab:
        cluster, mailbox = Cluster(lab, profile="wan"), _start_mail_server(lab)
        lab.record.data.chmod(0o711)
        with skip_without_systemd():
            booted.start(cluster, whole=True)
        new = booted.bare(lab, "n3", 4, whole=True)

        def shell(node: str, command: str) -> str:
            return " ".join(lab.machines[node].run("sh", "-c", f"({command}) 2>&1", timeout=300).split())

        def hasys(arguments: str) -> str:
            return shlex.join(cluster.command(*arguments.split()))

        for node in ("n1", "n2", "n3"):
            shell(node, "install -d -m 700 /var/lib/private")
            booted.disk_at(lab.machines[node], "/var/lib/private")
        cluster.wait_ready(120)
        contact = f"--mail kim@example.com --smtp {lab.client.address()} --smtp-security none"
        shell("n1", hasys(f"manager alerts --yes {contact}"))
        lab.power_off("n1")

        with ThreadPoolExecutor() as pool:
            replace = hasys(f"node replace n1 n3 --address {new.address()},{new.address(1)} --timeout 200s")
            replacement = pool.submit(shell, "n2", f"{replace} >/run/replace.log")
            (token,) = until(
                lambda: re.findall(r"hasys join (\S{20,})", shell("n2", "cat /run/replace.log; true")),
                120,
                "the token",
                every=0.5,
            )
            joining.hasys(new, "join", token)
            advice = replacement.result()
        assert has_message(advice, "alert_setup.manager_may_be_lost", name="manager", node="n1")
        revoke, alerts = re.findall(r"'hasys (manager [^']+)'", advice)[:2]
        shell("n2", hasys(revoke))
        if server == "n2":
            output = shell("n2", hasys(f"{alerts} --yes"))
        else:
            output = shell("n3", "env -u HASYS_CONTEXT " + shlex.join([*hasys_command(), *alerts.split(), "--yes"]))
        assert has_message(output, "alert_setup.inherited", node="n2")
        assert has_message(output, "alert_setup.done", names="kim@example.com")
        shell(server, "! systemctl cat hasys-notifier")

        seen, other = len(mailbox.mails), "n3" if server == "n2" else "n2"
        lab.power_off(server)
        until(
            lambda: any(
                has_message(mail.get_content(), "notification.sent_by_notifier", node=other)
                for mail in mailbox.mails[seen:]
            ),
            120,
            "an alert about the new manager's server",
        )
