"""Test that one command sets up email alerts that survive the loss of the manager's server."""

from __future__ import annotations

import asyncio
import shlex
import socket
import threading

import pytest
from aiosmtpd.smtp import SMTP

from hasys.lab import booted
from hasys.lab.shell import in_netns, until
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.manager.notifications.mailbox import Mailbox
from tests.support.messages import has_message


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
        cluster, mailbox = (
            Cluster(lab, witness=None, profile="wan"),
            _start_mail_server(lab),
        )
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
        assert has_message(shell("n1", f"{with_mail} --smtp-security none"), "alert_setup.done")
        assert mailbox.recipients == [["kim@example.com"]] * 2
        assert has_message(shell("n2", f"! {alerts}"), "alert_setup.other_manager")

        shell("n1", f"{alerts} --remove")
        shell("n2", "! systemctl cat hasys-notifier && ! test -e /var/lib/private/hasys-notifier")
        shell("n1", f"{alerts} --mail lee@example.com")
        assert sorted(mailbox.recipients[2:]) == [["kim@example.com"], ["lee@example.com"]]

        lab.power_off("n1")
        alert = until(
            lambda: next((mail for mail in mailbox.mails[4:] if "n1" in mail.get_content()), None), 90, "an alert"
        )
        assert alert is not None
        print(alert["Subject"], alert.get_content())
        assert has_message(alert.get_content(), "notification.sent_by_notifier", node="n2")
