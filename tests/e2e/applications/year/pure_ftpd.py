"""The FTP server Pure-FTPd. Each record is a file in the home directory of a user."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = f"adduser -q --disabled-password --gecos '' scanner; echo scanner:{PASSWORD} | chpasswd"
_CLIENT = f"""
ftp() {{ curl -fsS -m 20 -u scanner:{PASSWORD} ftp://$server/"$@"; }}
store() {{ echo $1 | ftp $1 -T -; }}
list() {{ ftp '' -l | sed -n /^item/p | while read -r name; do ftp $name || exit; done; }}
"""
PURE_FTPD = Service(
    "pure-ftpd",
    Software(["pure-ftpd"], _SETUP, recommends=True),
    _CLIENT,
    Software(["curl"]),
    debian_release("pure-ftpd", needs="curl", uses_patch=True),
)
