"""Test that scheduled jobs follow their group, with real cron, systemd and logrotate."""

import re
from collections import Counter

import pytest

from hasys.util.waiting import wait_until
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

PACKAGES = Software(["nginx cron logrotate dbus libpam-systemd procps"])
_UNITS = r"""
mkdir -pm 1777 /var/log/jobs
cat >/usr/local/bin/note <<'END'
#!/bin/sh
echo "$(date +%H:%M) $2" >>/var/log/jobs/$1
END
chmod +x /usr/local/bin/note
timer() {
  printf '[Timer]\nAccuracySec=1\n%b\n[Install]\nWantedBy=timers.target\n' "$2" >/etc/systemd/system/$1.timer
  printf '[Unit]\nRequires=nginx.service\n[Service]\nType=oneshot\nExecStart=%s\n' "$3" >/etc/systemd/system/$1.service
}
timer dump 'OnCalendar=minutely\nPersistent=true' '/usr/local/bin/note dump'
timer weekly 'OnCalendar=weekly\nPersistent=true' '/usr/local/bin/note weekly'
timer plain 'OnCalendar=minutely' '/usr/local/bin/note plain'
timer relative 'OnBootSec=1\nOnUnitActiveSec=1h\nPersistent=true' '/usr/local/bin/note relative'
timer broken 'OnCalendar=*:*:0/5' /bin/false
timer long 'OnCalendar=minutely' '/bin/su - www-data -s /bin/sh -c "sleep 7001"'
systemctl daemon-reload
"""
_JOBS = r"""
systemctl enable dump.timer weekly.timer plain.timer relative.timer broken.timer long.timer
printf 'WORD=hello\n* * * * * www-data /usr/local/bin/note cron "$WORD $(cat)"%%input\n' >/etc/cron.d/site
crontab - <<'END'
* * * * * /usr/local/bin/note machine
* * * * * [ -d /etc/hasys-jobs ] && su - www-data -s /bin/sh -c 'setsid sleep 7002 & sleep 7003' # token=sesame
END
printf '#!/bin/sh\ncd /var/www && /usr/local/bin/note hourly\n' >/etc/cron.hourly/site; chmod +x /etc/cron.hourly/site
sed -i 's/^17 /* /' /etc/crontab
echo line >/var/www/html/site.log; printf '/var/www/html/site.log {\n size 1\n}\n' >/etc/logrotate.d/site
"""
_DEFINITIONS = (
    "crontab -l; cat /etc/{cron.d,cron.hourly,logrotate.d}/*; systemctl cat dump.timer dump.service; "
    "stat -c '%n %a %U %G' /etc/{cron.d,cron.hourly,logrotate.d}/* /var/spool/cron/crontabs/*"
)
_GATE = "/etc/hasys-jobs/nginx/gate"
_HAS_RUNS = "[ $(pgrep -cfx 'sleep 700[123]') -ge 3 ] && ! ps -o cgroup:200= -C sleep | grep session-"
_HAS_NO_RUNS = "! pgrep -fx 'sleep 700[123]'"
_END_RUNS_WHEN_AWAITED = (
    'for i in `seq 200`; do grep -qs "running jobs" /run/unprotect && kill `pgrep -fx "sleep 700[123]"`; sleep 1; done'
)
_EACH_MINUTE = ("cron", "hourly", "dump", "plain")


def wait_for(office: Office, node: str, command: str, seconds: float = 90) -> None:
    if not wait_until(lambda: office[node].run(command, check=False).status == 0, seconds, 1):
        report = "hasys status nginx; hasys doctor diff nginx; systemctl list-timers --all; ps -eo pid,cgroup:70,args"
        office.sh(node, f"({report}; tail /var/log/jobs/*; journalctl -n 40) | cat", check=False)
        pytest.fail(f"{node}# {command}")


def runs(office: Office, node: str, job: str) -> list[str]:
    return office[node].run(f"cat /var/log/jobs/{job} 2>/dev/null", check=False).output.splitlines()


def protect(office: Office) -> str:
    """Protect nginx with its jobs, and return their definitions from before."""
    office["n2"].run(_UNITS)
    office["n2"].run("echo '* * * * * touch /run/own-job' | crontab -")
    office["n1"].run(_UNITS + _JOBS)
    before = office["n1"].run(_DEFINITIONS).output
    command = f"hasys protect nginx --address {VIP} --path /etc/logrotate.d/nginx --proof none --yes"
    taken, _, left = office.sh("n1", command).output.partition("stay on this server")
    assert all(name in taken for name in ("dump.timer", "cron.d/site", "cron.hourly/site", "logrotate.d/site"))
    assert "note machine" in left
    assert "sesame" not in taken
    return before


def test_jobs_follow_the_group_and_return(images: Images) -> None:
    with open_office(images, PACKAGES, second=PACKAGES) as office:
        before = protect(office)
        wait_for(office, "n1", f"{_HAS_RUNS} && cd /var/log/jobs && ls {' '.join(_EACH_MINUTE)} relative")
        assert runs(office, "n1", "cron")[-1].endswith(" hello input")
        assert not any(runs(office, "n2", job) for job in (*_EACH_MINUTE, "machine"))
        office.sh("n2", f"! systemctl start dump.service && ! systemctl is-active nginx dump.timer && ! {_GATE}")

        output = office.sh("n1", "hasys switchover nginx --job-wait 3s --yes").output
        assert all(f"'hasys retry nginx {job}" in output for job in ("long.timer", "/var/spool/cron/crontabs/root:"))
        assert "sesame" not in output
        office.sh("n1", f"{_HAS_NO_RUNS} && ! systemctl is-active dump.timer && ! {_GATE}")
        wait_for(office, "n2", f"{_HAS_RUNS} && cd /var/log/jobs && ls {' '.join(_EACH_MINUTE)} relative /run/own-job")
        office.sh(
            "n2", "systemctl start hasys-jobs-nginx-logrotate.service relative.service && ls /var/www/html/site.log.1"
        )
        office.sh(
            "n2",
            "hasys status nginx; hasys config get jobs; hasys doctor diff nginx; crontab -l; "
            "hasys events | grep JobInterrupted",
        )

        # The stamps of n1 are now older than the last run.
        office.sh("n1", "hasys switchover nginx --job-wait 0s --yes")
        wait_for(office, "n1", "systemctl is-active hasys-jobs-nginx-logrotate.timer")
        wait_for(office, "n1", "[ $(wc -l </var/log/jobs/relative) = 2 ]", 10)
        office["n1"].run("systemctl start --no-block long.service")
        wait_for(office, "n1", "hasys status nginx -o json | grep 'running now: [^;]*long.timer'")
        office["n1"].run(f"systemd-run sh -c '{_END_RUNS_WHEN_AWAITED}'")
        office.sh("n1", "set -o pipefail; hasys unprotect nginx --yes 2>&1 | tee /run/unprotect")
        office.sh("n1", "grep 'waiting for running jobs' /run/unprotect && ! grep 'still run,' /run/unprotect")
        for job in _EACH_MINUTE:
            assert set(Counter(runs(office, "n1", job) + runs(office, "n2", job)).values()) == {1}, job
        assert office["n1"].run(_DEFINITIONS).output == before
        office.sh("n1", "systemctl is-enabled dump.timer && systemctl is-active dump.timer && ! ls /etc/hasys-jobs")
        office.sh(
            "n2", "! systemctl is-enabled dump.timer && ! grep '^[^#].*www' /etc/cron.{d,hourly}/site <(crontab -l)"
        )


def test_fence_ends_the_runs_and_a_boot_starts_none(images: Images) -> None:
    with open_office(images, PACKAGES, second=PACKAGES) as office:
        before = protect(office)
        wait_for(office, "n1", "systemctl is-active hasys-jobs-nginx-logrotate.timer")
        office.sh("n1", "hasys stop nginx --yes")
        office.sh("n1", "touch -d '8 days ago' /var/lib/systemd/timers/stamp-weekly.timer && hasys start nginx")
        wait_for(office, "n1", f"{_HAS_RUNS} && test -e /var/log/jobs/weekly")

        wait_for(office, "n2", "hasys status nginx -o json | grep 'running now: [^;]*long.timer'")
        count = "hasys events --limit 1000 -o json | grep -c 'hasys retry nginx long.timer'"
        reports = int(office["n2"].run(count, check=False).output)
        office["n1"].run("ip link set eth0 down")
        wait_for(office, "n2", _GATE, 120)
        office.sh("n1", f"! timeout 2 {_GATE} && ip link set eth0 up && ip route replace default via 192.0.2.254")
        wait_for(office, "n1", f"{_HAS_NO_RUNS} && ! systemctl is-active dump.timer nginx")

        wait_for(office, "n2", f"[ $({count}) -gt {reports} ]")

        office["n2"].run("rm /etc/systemd/system/*.wants/hasys-*; sync")
        office["n2"].power_off()
        office["n2"].power_on()
        office["n2"].wait_booted()
        office["n2"].run("rm -f /var/log/jobs/* /run/own-job")
        wait_for(office, "n2", "test -e /run/own-job")
        office.sh("n2", "! systemctl is-active dump.timer nginx && ! pgrep -f 'hasys[.]reconciler'")
        assert not any(runs(office, "n2", job) for job in _EACH_MINUTE)

        restore = "/etc/hasys-jobs/nginx/restore"
        office.sh("n1", f"! {restore}")
        assert restore in office.sh("n1", "apt-get -y purge hasys").output
        office.sh("n1", f"{restore} && ! ls /etc/hasys-jobs && rm /var/log/jobs/*")
        assert office["n1"].run(_DEFINITIONS).output == before
        office.sh("n1", "! pgrep -f 'hasys[.]directories' && ! grep /var/www /proc/mounts")
        office.sh("n1", "systemctl start nginx")
        wait_for(office, "n1", f"cd /var/log/jobs && ls {' '.join(_EACH_MINUTE)}")


_SITE = Software(
    ["nginx cron certbot logrotate php-fpm unattended-upgrades"],
    r"""
useradd -m deploy; install -do deploy /backup
printf '#!/bin/sh\ntar cf /backup/site.tar -C /var/www .\n' >/usr/local/bin/save; chmod +x /usr/local/bin/save
echo '0 0 30 2 * /usr/local/bin/save' | crontab -u deploy -
echo '@daily root du /var/www' >/etc/cron.d/usage
printf '[Timer]\nOnCalendar=yearly\n' >/etc/systemd/system/report.timer
printf '[Service]\nType=oneshot\nExecStart=/bin/true\n' >/etc/systemd/system/report.service
cp /etc/systemd/system/{report,slow}.timer
cat >/etc/systemd/system/slow.service <<'END'
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'until [ -d /etc/hasys-jobs ]; do sleep 1; done; sleep 15; systemctl is-active nginx >/run/slow'
END
""",
)


def test_jobs_reach_an_empty_standby_and_can_be_changed(images: Images) -> None:
    with open_office(images, _SITE) as office:
        office["n1"].run("systemctl start --no-block slow.service")
        options = "slow.timer --path /etc/letsencrypt --skip /etc/cron.d/usage --proof none"
        assert "and redundant" in office.sh("n1", f"hasys protect nginx --address {VIP} {options} --yes").output
        office.sh("n1", "grep -x active /run/slow")
        office.sh(
            "n2", "crontab -lu deploy | grep gate && ! systemctl is-active certbot.timer && ! ls /etc/cron.d/usage"
        )

        office.sh(
            "n1",
            "crontab -lu deploy | sed 's/^0 0 30 2/* * * */; $a @daily ls /var/www/sesame /var/www' "
            "| crontab -u deploy -",
        )
        wait_for(office, "n1", "hasys doctor diff nginx -o json | grep unprotected-job")
        office.sh("n1", "hasys doctor diff nginx --fix --yes", check=False)
        office.sh("n2", "crontab -lu deploy | grep '^[*]'")
        advice = re.findall(
            r"'(hasys protect [^']*--path[^']*)'", office.sh("n1", "hasys doctor diff nginx", check=False).output
        )
        office.sh("n1", f"{advice[0]} report.timer --proof none --yes")
        office.sh("n1", "grep -rl report.timer /etc/hasys && { grep -rl sesame /etc/hasys; [ $? = 1 ]; }")
        office.sh("n1", "hasys switchover nginx --yes")
        wait_for(
            office,
            "n2",
            "test -s /backup/site.tar && systemctl is-active certbot.timer && systemctl is-active report.timer",
        )
        office.sh("n2", "hasys unprotect nginx --unit report.timer --yes && ! systemctl cat report.timer | grep hasys")
        wait_for(office, "n2", "hasys status nginx -o json | grep '\"redundant\": true'")


_POLLER = r"""
set -e
mkdir -p /root/poller/{DEBIAN,etc/cron.d} /srv/updates; cd /root/poller
echo /etc/cron.d/poller >DEBIAN/conffiles
for version in 2 1; do
  printf 'Package: poller\nVersion: %s\nArchitecture: all\nMaintainer: x\nDescription: x\n' $version >DEBIAN/control
  echo "* * * * * www-data echo v$version \$(date +\\%R) >>/tmp/polls" >etc/cron.d/poller
  dpkg-deb --build . /srv/updates/poller_${version}_all.deb
done
cd /srv/updates; dpkg -i poller_1_all.deb; new=poller_2_all.deb
{ dpkg-deb -f $new; stat --printf 'Filename: ./%n\nSize: %s\n' $new
  echo "SHA256: $(sha256sum $new | head -c 64)"; } >Packages
cat >/etc/cron.d/backup <<'END'
W="a b"
HOME=/tmp
* * * * * deploy [ -e due ] && echo $W $(cat; id -un) >begun && flock /run/lock du /var/www >done%input
END
"""
_UPGRADE = r"""
echo 'deb [trusted=yes] file:/srv/updates ./' >/etc/apt/sources.list; apt-get -qq update
echo 'Unattended-Upgrade { Origins-Pattern { "o=*"; }; OnlyOnACPower "false"; };' >/etc/apt/apt.conf.d/51all
unattended-upgrade -v
"""
_OWN_TIMERS = ("phpsessionclean.timer", "certbot.timer", "hasys-jobs-site-logrotate.timer")


def check_own_timers(office: Office, active: str, standby: str, timers: tuple[str, ...] = _OWN_TIMERS) -> None:
    wait_for(office, active, " && ".join(f"systemctl is-active {timer}" for timer in timers))
    office.sh(standby, f"! systemctl is-active {' '.join(timers)} && systemctl start logrotate")
    office.sh(standby, "! logrotate -d /etc/logrotate.conf 2>&1 | grep /var/log/nginx")


def test_switchover_waits_for_a_backup_and_packaged_jobs_follow(images: Images) -> None:
    with open_office(images, _SITE) as office:
        office["n1"].run(_POLLER)
        options = "--group site --path /etc/letsencrypt --path /var/log/nginx --proof none"
        output = office.sh("n1", f"hasys protect nginx php8.2-fpm --address {VIP} {options} --yes").output
        assert "and redundant" in output
        check_own_timers(office, "n1", "n2")
        for node in ("n1", "n2"):  # The backup lasts for as long as the unit hold runs.
            office.sh(node, "! dpkg --verify poller nginx-common | grep -E '/etc/(cron|logrotate)'")
            office[node].run("systemd-run -u hold flock /run/lock sleep infinity")
        office["n1"].run("touch /tmp/due")
        wait_for(office, "n1", "hasys status site -o json | grep 'running now: /etc/cron.d/backup' && ls /tmp/polls")
        office.sh("n2", "! ls /tmp/polls && touch /tmp/due")

        # The wait outlasts the timeout of the command.
        office["n1"].run(
            "systemd-run -u move sh -c 'hasys switchover site --timeout 40s --job-wait 5m; echo $? >/tmp/rc'"
        )
        wait_for(office, "n1", "journalctl -u move | grep 'waiting up to.*/etc/cron.d/backup'")
        office.sh("n1", "sleep 45; systemctl is-active nginx && ! ls /tmp/rc && rm /tmp/due && systemctl stop hold")
        wait_for(office, "n1", "test -s /tmp/rc")
        office.sh("n1", "journalctl -u move | cat; grep -x 0 /tmp/rc && test -s /tmp/done && rm /tmp/done /tmp/begun")
        check_own_timers(office, "n2", "n1")

        # Without its schedule, only the printed command can run the backup on n1.
        office["n1"].run("systemctl stop cron; touch /tmp/due")
        wait_for(office, "n2", "ls /tmp/begun /tmp/polls")
        output = office.sh("n2", "hasys switchover site --job-wait 0s --yes").output
        office.sh("n2", re.findall(r"'(hasys retry site /etc/cron.d/backup[^']*)'", output)[0])
        wait_for(office, "n1", "test -s /tmp/done && grep -x 'a b input deploy' /tmp/begun")
        office["n1"].run("systemctl start cron")

        print(office["n1"].run(_UPGRADE, timeout=300).output)
        wait_for(office, "n1", "grep v2 /tmp/polls")
        office.sh("n1", "hasys unprotect site --yes")
        check_own_timers(office, "n1", "n2", _OWN_TIMERS[:2])
        office.sh("n1", "logrotate -d /etc/logrotate.conf 2>&1 | grep /var/log/nginx && ! ls /etc/*/hasys-gated-*")
        office.sh("n1", "[ $(stat -c %a /etc/cron.d/poller) = 644 ] && ! dpkg --verify poller | grep cron")
        polls = [line for node in ("n1", "n2") for line in office[node].run("cat /tmp/polls").output.splitlines()]
        assert len(polls) == len(set(polls))
