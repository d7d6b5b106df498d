"""``hasys protect`` makes Debian's Redis and Mosquitto durable, or keeps the risk in the status."""

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, open_office
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

PLANT = Software(
    ["redis-server mosquitto mosquitto-clients"],
    r"""
printf 'listener 1883\nallow_anonymous true\n' >/etc/mosquitto/conf.d/plant.conf
printf 'bind 0.0.0.0\nrequirepass example\n' >>/etc/redis/redis.conf
""",
)
REDIS = "redis-cli --no-auth-warning -a example"
FILES = "md5sum /etc/redis/redis.conf /etc/mosquitto/mosquitto.conf"
FAIL_IN_GROUP = r"""
mkdir -p /etc/systemd/system/redis-server.service.d
printf '[Unit]\nAssertPathExists=!/run/systemd/system/%%n.d/zzz-hasys.conf\n' \
  >/etc/systemd/system/redis-server.service.d/fail.conf
systemctl daemon-reload
"""
REPAIR = "rm -rf /etc/systemd/system/redis-server.service.d; systemctl daemon-reload"


def test_settings_are_restored_kept_or_changed(images) -> None:
    with open_office(images, PLANT, second=PLANT) as office:
        office["n1"].run(f"systemctl restart redis-server mosquitto; {REDIS} set old 1")
        protect = f"hasys protect redis-server mosquitto --group plant --address {VIP} --yes --proof none"
        files = office["n1"].run(FILES).output

        office["n1"].run(FAIL_IN_GROUP)
        output = office.sh("n1", protect, check=False).output
        assert has_message(" ".join(output.split()), "protect.rolled_back")
        assert office["n1"].run(FILES).output == files
        assert office["n1"].run(f"{REDIS} config get appendonly; {REDIS} get old").output.split()[1:] == ["no", "1"]
        for name in ("n1", "n2"):
            office[name].run(REPAIR)

        office.sh("n1", f"{protect} --keep-settings")
        assert office["n1"].run(FILES).output == files
        office.wait_success("n1", "hasys status | grep append-only && hasys status | grep autosave_interval")
        office.sh("n1", "hasys status; hasys unprotect plant --yes")

        plan = office.sh("n1", f"hasys protect --module redis --address {VIP} --yes --dry-run").output
        assert "appendfsync always" in " ".join(plan.split())
        office.sh("n1", protect)
        office.wait_redundant("plant")
        assert "settings of plant" not in office.sh("n1", "hasys doctor", check=False).output
        office["n2"].run(f"mosquitto_pub -h {VIP} -q 1 -r -t line -m running && {REDIS} -h {VIP} set new 2")
        office["n1"].power_off()
        assert office.wait_success("n2", f"{REDIS} -h {VIP} mget old new | grep '^[0-9]'").split() == ["1", "2"]
        assert office.wait_success("n2", f"mosquitto_sub -h {VIP} -t line -C 1 -W 5").split() == ["running"]
