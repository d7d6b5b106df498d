"""Programs that rc.local, an ``@reboot`` line and an administrator have started."""

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, open_office
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

SETUP = r"""
useradd -m -s /bin/bash erp
mkdir -p /home/erp/app /opt/crm /opt/manual
cat >/home/erp/app/server.py <<'END'
import getpass, http.server, os, resource, sys
if os.path.exists("broken") and "/erp.service" in open("/proc/self/cgroup").read():
    sys.exit(1)
if "--daemon" in sys.argv and os.fork():
    sys.exit()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with open("orders", "a") as file:
            file.write("x" * (self.path == "/add")); file.flush(); os.fsync(file.fileno())
        self.send_response(200); self.end_headers()
        facts = getpass.getuser(), os.getenv("SECRET"), sys.argv[2:], resource.getrlimit(7)[0], open("orders").read()
        self.wfile.write(repr(facts).encode())
http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
END
cp /home/erp/app/server.py /opt/crm; cp /home/erp/app/server.py /opt/manual
cat >/home/erp/app/start.sh <<'END'
#!/bin/sh
cd /home/erp/app; ulimit -n 777
export SECRET='hunter2 $x %n "\'
while true; do python3 server.py 8001 --password=hunter2 '5% $HOME' >>app.log 2>&1; sleep 1; done
END
printf '#!/bin/sh\nif true; then\n  su - erp -c "nohup app/start.sh >/dev/null 2>&1 &"\nfi\n' >/etc/rc.local
chmod +x /etc/rc.local /home/erp/app/start.sh; chown -R erp: /home/erp /opt/crm
echo '@reboot cd /opt/crm && python3 server.py 8002 --daemon' | crontab -u erp -
"""
PROGRAMS = Software(["libpam-systemd python3"], SETUP)
START_FILES = (
    "cat /etc/rc.local /var/spool/cron/crontabs/erp; stat -c %U%G%a /etc/rc.local /var/spool/cron/crontabs/erp"
)
WORKER = r"""
mkdir /opt/queue; cd /opt/queue
cat >work.py <<'END'
import os, time
while not os.path.exists("job"):
    time.sleep(0.2)
os.unlink("job")
END
printf '#!/bin/sh\nwhile true; do python3 work.py; sleep 1; done\n' >run.sh
su - -c 'cd /opt/queue; nohup sh run.sh </dev/null >/dev/null 2>&1 &'
"""
"""A worker that exits with status 0 after each job."""
PORTS = (8001, 8002, 8003)


def test_programs_get_units_and_their_start_lines_back(images: Images) -> None:
    with open_office(images, PROGRAMS) as office:
        n1 = office["n1"]
        n1.run("su - -c 'cd /opt/manual; nohup python3 server.py 8003 </dev/null >/dev/null 2>&1 &'")
        n1.run("cd /opt; nohup perl -e '$0 = \"titled\"; sleep' </dev/null >/dev/null 2>&1 &")
        n1.run(WORKER)
        office.wait_page("http://192.0.2.11:8003/", "root")
        pages = {port: office.get(f"http://192.0.2.11:{port}/add") for port in PORTS}
        assert all(pages.values())
        before = n1.run(START_FILES).output

        def check_pages(address: str, *ports: int) -> None:
            for port in ports:
                office.wait_page(f"http://{address}:{port}/", pages[port])

        def check_worker(node: str) -> None:
            for _ in range(5):
                office[node].run("touch /opt/queue/job")
                office.wait_success(node, "test ! -e /opt/queue/job")

        listing = office.sh("n1", "hasys protect --list").output
        assert all(f"{name}.service" in listing for name in ("erp", "crm", "manual", "queue"))
        refusal = office.sh("n1", "hasys protect titled --yes", check=False)
        assert refusal.status
        assert "ExecStart=/usr/bin/perl" in refusal.output

        command = f"hasys protect rc-local crm manual queue --group office --address {VIP} --proof none"
        assert "hunter2" not in office.sh("n1", command, "y").output
        check_pages(VIP, *PORTS)
        assert n1.run(START_FILES).output.count("Disabled by") == 2
        n1.run("sh -n /etc/rc.local")
        office.wait_redundant("office")
        for node in ("n2", "n1"):
            office.sh("n1", f"hasys switchover office --to {node}")
            check_pages(VIP, *PORTS)
            check_worker(node)

        office.sh("n1", "hasys unprotect office --yes")
        check_pages("192.0.2.11", *PORTS)
        assert n1.run(START_FILES).output == before
        check_worker("n1")
        office.type("n1", "reboot")
        check_pages("192.0.2.11", *PORTS)

        assert "/opt/crm\n" not in office.wait_success("n1", f"hasys protect erp --address {VIP} --dry-run")
        n1.run("touch /home/erp/app/broken")
        assert office.sh("n1", f"hasys protect erp --address {VIP} --yes --timeout 20s", check=False).status
        check_pages("192.0.2.11", 8001)
        assert n1.run(START_FILES).output == before
        n1.run("test ! -e /etc/systemd/system/erp.service")
        assert n1.run("grep -rl -D skip hunter2 /etc/hasys /etc/systemd", check=False).output == ""
