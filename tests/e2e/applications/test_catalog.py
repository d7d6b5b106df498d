"""Protect each real application with one command, cut the power, and judge the result by the application's client."""

import json
import re
import time

import pytest

from hasys.lab.shell import until
from tests.e2e.applications.browser import Browser
from tests.e2e.applications.catalog.cacti import Cacti
from tests.e2e.applications.catalog.davical import DAViCal
from tests.e2e.applications.catalog.devpi import Devpi
from tests.e2e.applications.catalog.dokuwiki import DokuWiki
from tests.e2e.applications.catalog.mailman import Mailman
from tests.e2e.applications.catalog.mediawiki import MediaWiki
from tests.e2e.applications.catalog.redmine import Redmine
from tests.e2e.applications.catalog.request_tracker import RequestTracker
from tests.e2e.applications.catalog.roundcube import Roundcube
from tests.e2e.applications.catalog.synapse import Synapse
from tests.e2e.applications.catalog.tomcat import Tomcat
from tests.e2e.applications.catalog.tryton import Tryton
from tests.e2e.applications.catalog.wagtail import Wagtail
from tests.e2e.applications.catalog.wordpress import WordPress
from tests.e2e.applications.catalog.zabbix import Zabbix
from tests.e2e.applications.checks import WAIT_SECONDS, job_times, wait_for, wait_for_data
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.manual.servers import ADDRESSES

pytestmark = [pytest.mark.lab, pytest.mark.long]

APPLICATIONS = (
    WordPress, MediaWiki, Redmine, Zabbix, Roundcube, Tomcat, Cacti, RequestTracker, Tryton, Wagtail,
    DokuWiki, DAViCal, Synapse, Devpi, Mailman,
)  # fmt: skip


def assert_job_runs_once(office: Office, active: str, other: str, since: float) -> None:
    """Wait for the next run of the job, and check all runs since the given time."""
    now = time.time()
    until(lambda: job_times(office, active, "succeeded", now), WAIT_SECONDS, f"the job on {active}", every=3)
    minutes = [start // 60 for start in job_times(office, active, "started", since)]
    assert len(minutes) == len(set(minutes))
    assert job_times(office, other, "started", since) == []


def schedules(office: Office) -> str:
    """Return every job of n1, including those that came with the application's packages."""
    directories = "/etc/cron* /etc/logrotate.d /var/spool/cron"
    return (
        office["n1"]
        .run(
            f"find {directories} -type f -printf '%p %u %g %m ' -execdir md5sum {{}} ';' | sort; "
            "systemctl show --state=active -p Id,DropInPaths '*.timer' | sort"
        )
        .output
    )


def assert_standby_is_complete(office: Office, group: str) -> None:
    """The status can be older than the last write, so compare the nodes now."""
    report = json.loads(office["n1"].run(f"hasys doctor diff {group} -o json").output)
    assert [item["message"] for item in report["differences"] if item["severity"] == "Breaking"] == []


@pytest.mark.parametrize("kind", APPLICATIONS, ids=lambda kind: kind.__name__.lower())
def test_application_survives_a_power_loss_and_is_given_back(images, kind):
    with open_office(images, kind.software) as office:
        browser = Browser(office.lab, ADDRESSES["n1"])
        application = kind(browser)
        wait_for(application.log_in, "the login")
        application.store("unprotected")
        wait_for_data(application, "unprotected")
        jobs = schedules(office)

        transcript = office.sh("n1", f"hasys protect --address {VIP}", "y").output
        assert len(re.findall(r"\[y/n\]", transcript, re.IGNORECASE)) == 1
        (group,) = (item["name"] for item in office.status()["groups"])
        browser.address = VIP
        wait_for_data(application, "unprotected")
        print("proofs:", office.wait_redundant(group)["proofs"], flush=True)
        application.store("compared")
        assert_standby_is_complete(office, group)
        application.store("acknowledged")
        office["n1"].power_off()
        lost = time.time()
        wait_for_data(application, "unprotected", "acknowledged")
        print(f"the client has its data {time.time() - lost:.0f} s after the power loss", flush=True)
        application.store("survivor")

        office["n1"].power_on()
        assert_job_runs_once(office, "n2", "n1", lost + 1)
        office.wait_redundant(group)
        office.sh("n1", f"hasys switchover {group} --to n1 --yes")
        office.sh("n1", f"hasys unprotect {group} --yes")
        returned = time.time()
        browser.address = ADDRESSES["n1"]
        wait_for_data(application, "survivor")
        application.store("returned")
        office.type("n1", "reboot")
        wait_for_data(application, "unprotected", "compared", "acknowledged", "survivor", "returned")
        assert_job_runs_once(office, "n1", "n2", returned)
        assert schedules(office) == jobs
