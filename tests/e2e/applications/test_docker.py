"""The module ``docker`` under Debian's Docker. The image is made of busybox."""

import pytest

from tests.e2e.applications.containers import DOCKER, NO_CONTAINER
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.writer import Writer
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

IMAGE = r"""set -e
mkdir -p image/bin image/www/cgi-bin /data/numbers
cp /bin/busybox image/bin; for name in sh dd ls httpd; do ln -s busybox image/bin/$name; done
cat >image/www/cgi-bin/keep <<'END'
#!/bin/sh
echo $QUERY_STRING | dd of=/numbers/$QUERY_STRING conv=fsync 2>/dev/null && printf '\nkept\n'
END
printf '#!/bin/sh\necho; ls /numbers\n' >image/www/cgi-bin/all
chmod +x image/www/cgi-bin/*
tar -C image -c . | docker import - notes
"""
CREATE = "docker create --init --name notes -p 7002:80 -v /data/numbers:/numbers {} notes httpd -f -h /www"
ANSWERS = f"--address {VIP} --set container=notes --set folder=/data/numbers"
PROTECT = f"hasys protect --module docker --group notes {ANSWERS}"
CURL = f"curl -sf --noproxy '*' -m 2 http://{VIP}:7002/cgi-bin"
SERVER = "pgrep -x httpd"


def check_refusal(office: Office, options: str, advice: str) -> None:
    """A container on the Standby that a fence would not stop is refused before the service is touched."""
    office.sh("n2", CREATE.format(options))
    refusal = office.sh("n1", f"{PROTECT} --yes", check=False)
    assert refusal.status
    assert advice in " ".join(refusal.output.split())
    assert "before" in office.get("http://192.0.2.11:7002/cgi-bin/all")
    office.sh("n2", "docker rm notes")


def test_container_survives_a_kill_a_switchover_a_power_loss_and_a_fence(images: Images) -> None:
    with open_office(images, DOCKER, second=DOCKER, cluster="witness") as office:
        fenceable = CREATE.format("--restart=no --cgroup-parent notes.slice")
        for name in ("n1", "n2"):
            office[name].run(IMAGE)
        office.sh("n1", f"{fenceable} && docker start notes")
        office.wait_page("http://192.0.2.11:7002/cgi-bin/keep?before", "kept")
        check_refusal(office, "--restart=no", "--cgroup-parent NAME.slice")
        check_refusal(office, "--restart=always --cgroup-parent notes.slice", "docker update --restart=no")
        office.sh("n2", fenceable)
        office.sh("n1", f"{PROTECT} --yes")
        office.wait_redundant("notes")
        writer = Writer(office, "notes", f"{CURL}/keep?$n | grep -q kept", f"{CURL}/all")

        with writer.surviving("a killed process", "n1"):
            office.sh("n1", f"kill -9 $({SERVER} -o)")
        with writer.surviving("a switchover", "n2"):
            office.sh("n1", f"hasys switchover notes --to n2 && {NO_CONTAINER}")
        with writer.surviving("a power loss", "n1"):
            office["n2"].power_off()
            writer.wait_served()
            office["n2"].power_on()
        office.sh("n2", NO_CONTAINER)

        # Neither the agent nor Docker can stop the container, so only the guard is left.
        with writer.surviving("a fence", "n2"):
            machine = office["n1"].machine
            frozen = machine.freeze("agent", "dockerd")
            machine.drop()
            writer.wait_served()
            office.sh("n1", f"! {SERVER} || grep -x 'frozen 1' /sys/fs/cgroup/notes.slice/docker-*/cgroup.events")
            office.lab.heal()
            machine.thaw(frozen)
            office.wait_success("n1", f"! {SERVER} && {NO_CONTAINER}")
        with writer.surviving("a return to the fenced node", "n1"):
            office.sh("n1", "hasys switchover notes --to n1")
        assert "before" in office.get(f"http://{VIP}:7002/cgi-bin/all")
