"""Follow the guide that sets up email alerts with one command, and then grow that installation."""

import pytest

from hasys.lab.shell import until
from tests.e2e.manual.manager_setup import MAIL_SERVER, receive_mail
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("guides/alerts.md", "Get an email when a server dies")
def test_alerts_continue_after_the_manager_is_protected(servers: Servers, page: Reader) -> None:
    servers.create_cluster(profile="wan")
    page.values["mail.example.com"] = f"{MAIL_SERVER} --smtp-security none"
    with receive_mail(servers) as mailbox:
        page.run_rest()
        assert mailbox.recipients[:2] == [["kim@example.com"]] * 2
        n1 = servers["n1"]
        n1.run("hasys manager install --start --ceiling admin --yes")
        n1.run("hasys manager protect --address 192.0.2.50 --yes")
        servers.wait_redundant("manager")
        before = n1.run("hasys manager notifier list").output
        until(lambda: n1.run("hasys manager notifier list").output != before, WAIT_SECONDS, "the notifier", every=10)
        count = len(mailbox.mails)
        n1.power_off()
        until(
            lambda: any("n1 is down" in mail.get_content() for mail in mailbox.mails[count:]), WAIT_SECONDS, "an alert"
        )
