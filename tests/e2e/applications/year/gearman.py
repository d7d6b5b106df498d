"""The job server Gearman, with its queue in SQLite. Each record is a background job that waits for a worker."""

from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = """
sed -i 's,--listen=localhost,--queue-type=libsqlite3 --libsqlite3-db=/var/lib/gearman/queue.db,' \
  /etc/default/gearman-job-server
"""
_CLIENT = """
# The exit status of gearman is 0 even without a server, but it prints nothing if it succeeds.
store() { timeout 30 gearman -h $server -b -f print-invoice -u $1 $1 2>&1 | { ! grep .; }; }
list() { timeout 30 gearadmin -h $server --show-unique-jobs; }
"""
GEARMAN = Service(
    "gearman-job-server",
    Software(["gearman-job-server"], _SETUP, recommends=True),
    _CLIENT,
    Software(["gearman-tools"]),
    debian_release("gearman-job-server", needs="gearman-tools"),
)
