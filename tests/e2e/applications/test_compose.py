"""A Compose project behind the host's nginx, under Debian's Docker. The image is made of busybox."""

import shutil

import pytest

from tests.e2e.applications.containers import DOCKER, NO_CONTAINER
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

PLUGIN = "/opt/hasys-tests/compose/2/bin/docker-compose"
"""tools/compose.sh installs it."""
PROJECT = r"""set -e
mkdir -p image/bin image/db /opt/my-wiki/www/cgi-bin /data/uploads /data/bound
cp /bin/busybox image/bin; for name in $(busybox --list | grep -vx busybox); do ln -s busybox image/bin/$name; done
touch image/db/list; chown -R 4321:4321 image/db; chmod 700 image/db
tar -C image -c . | docker import -c 'VOLUME /anonymous' - wiki
cd /opt/my-wiki
printf 'GREETING=hello' >.env; chmod 600 .env
cat >www/cgi-bin/count <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n%s' "$GREETING"
for directory in /www /uploads /db /anonymous /bound; do
  [ "$QUERY_STRING" = add ] && echo x | dd of=$directory/list oflag=append conv=notrunc,fsync 2>/dev/null
  printf ' %s' $(wc -l <$directory/list)
done
stat -c ' %u:%a' /db
END
chmod +x www/cgi-bin/count
cat >docker-compose.yml <<'END'
version: "3"
services:
  web:
    image: wiki
    restart: always
    command: httpd -f -h /www
    stop_signal: SIGKILL
    env_file: .env
    ports: ["127.0.0.1:8000:80", "8080:80"]
    volumes: ["./www:/www", "/data/uploads:/uploads", "db:/db", "bound:/bound", "/etc/localtime:/etc/localtime:ro"]
    depends_on: [worker]
  worker: {image: wiki, restart: unless-stopped, command: sleep 9999, stop_signal: SIGKILL, volumes: [/anonymous]}
volumes:
  db: {}
  bound: {driver_opts: {type: none, o: bind, device: /data/bound}}
END
echo 'server { listen 80; location / { proxy_pass http://127.0.0.1:8000; } }' >/etc/nginx/sites-available/default
systemctl reload nginx
"""
WEB = "$(docker ps -aq -f label=com.docker.compose.service=web)"
POLICY = f"docker inspect -f '{{{{.HostConfig.RestartPolicy.Name}}}}' {WEB}"
STRAYS = "/sys/fs/cgroup/system.slice/docker-*.scope/compose_my.wiki"
KEEP_EDITING = "systemd-run -r -u editor sh -c 'for n in $(seq 60); do touch -c /opt/my-wiki/.env; sleep 2; done'"


def add_record(office: Office, count: int, address: str = VIP) -> None:
    """Check that every kind of mount has ``count`` records, directly and through nginx, and add one."""
    for port in (8080, 80):
        office.wait_page(f"http://{address}:{port}/cgi-bin/count", f"hello{f' {count}' * 5} 4321:700")
    assert f" {count + 1} " in office.get(f"http://{address}/cgi-bin/count?add")


def start_project(office: Office, compose: str) -> None:
    office["n1"].run(f"{PROJECT}{compose} up -d")
    office.wait_page("http://192.0.2.11/cgi-bin/count", "hello")
    office.get("http://192.0.2.11/cgi-bin/count?add")


def check_start_without_the_override(office: Office, compose: str) -> None:
    """Compose 2 passes the anonymous volume of web on, whereas Compose 1 creates an empty one."""
    office.sh("n1", f"cd /opt/my-wiki && {compose} -f docker-compose.yml up -d")
    if compose == "docker compose":
        office.wait_success("n1", f"docker exec {WEB} grep compose_my.wiki /proc/1/cgroup")
    else:  # hasys stops web at once. Its successor has the slice above its cgroup namespace, and cannot see it.
        office.wait_success("n1", "journalctl -u compose-my-wiki | grep 'web gets its replicated volumes back'")
    office.wait_success(
        "n1", f"grep /compose_my.wiki.slice/ /proc/$(docker inspect -f '{{{{.State.Pid}}}}' {WEB})/cgroup"
    )
    office.wait_success("n1", f"docker inspect -f '{{{{.HostConfig.CgroupParent}}}}' {WEB} | grep compose_my.wiki")
    office.wait_page(f"http://{VIP}/cgi-bin/count", "hello 5 5 5 5 5")


@pytest.mark.parametrize("compose", ["docker-compose", "docker compose"], ids=["debian", "plugin"])
def test_project_survives_a_power_loss_an_update_and_a_fence(images: Images, compose: str) -> None:
    with open_office(images, DOCKER) as office:
        if compose == "docker compose":
            office["n1"].run("mkdir -p /usr/local/lib/docker/cli-plugins")
            shutil.copy(PLUGIN, office["n1"].machine.root / "usr/local/lib/docker/cli-plugins/docker-compose")
        start_project(office, compose)
        assert "compose-my-wiki" in office.sh("n1", "hasys protect --list").output
        office["n1"].run(f"docker exec {WEB} sh -c 'echo note >/notes'")
        refusal = office.sh("n1", f"hasys protect my-wiki --address {VIP} --yes", check=False)
        assert refusal.status
        assert "web:/notes" in refusal.output
        office.sh("n1", f"hasys protect my-wiki --group wiki --address {VIP} --skip web:/notes --proof none", "y")
        office.sh("n1", "docker run --rm $(docker images -q hasys-saved) grep note /notes")
        office.sh("n1", "hasys doctor diff wiki", check=False)
        office.wait_redundant("wiki")
        add_record(office, 1)

        office["n1"].power_off()
        add_record(office, 2)
        office.sh("n2", f"docker export {WEB} | docker import -c 'VOLUME /anonymous' - wiki")
        office.sh("n2", f"cd /opt/my-wiki && {compose} up -d && {POLICY} | grep no")
        office["n1"].power_on()
        office.sh("n1", f"! docker start {WEB} && {NO_CONTAINER}")
        office.sh("n2", f"kill -9 $(docker inspect -f '{{{{.State.Pid}}}}' {WEB})")
        add_record(office, 3)
        office.sh("n2", "journalctl -u compose-my-wiki | grep 'restarting web'")
        office.wait_success("n2", "hasys doctor diff wiki | grep '^n1 .*wiki:latest'")
        office.sh("n2", "hasys doctor diff wiki --fix --yes")
        office.wait_redundant("wiki")

        # Without the override, the worker runs outside the slice. The loop keeps hasys from recreating it yet.
        office.sh("n2", f"cd /opt/my-wiki && {compose} -f docker-compose.yml up -d worker && {KEEP_EDITING}")
        office.wait_success("n2", f"grep -q . {STRAYS}/cgroup.procs")
        office.sh("n2", "ip link set eth0 down")
        add_record(office, 4)
        # The guard freezes the group, and kills it once it learns that the group has moved.
        office.sh("n2", f"grep -x 'frozen 1' {STRAYS}/cgroup.events && systemctl stop --no-block editor")
        office.sh("n2", "grep -x 1 /sys/fs/cgroup/compose_my.wiki.slice/cgroup.freeze && { ifdown eth0; ifup eth0; }")
        office.wait_redundant("wiki")
        office.wait_success("n2", NO_CONTAINER)
        check_start_without_the_override(office, compose)
        office.sh("n1", f"docker exec {WEB} sh -c 'echo note >/later'")
        office.wait_success("n1", "hasys doctor diff wiki | grep web:/later")

        office.sh("n1", "hasys unprotect wiki --yes")
        add_record(office, 5, "192.0.2.11")
        office.sh("n1", f'{POLICY} | grep always && test "$(cat /opt/my-wiki/.env)" = GREETING=hello')
        for name in ("n1", "n2"):
            office.sh(name, "! ls /opt/my-wiki /etc/systemd/system | grep -e ^compose -e hasys-compose")
        office.sh("n2", NO_CONTAINER)
