"""Test the modules' detection of units and paths against stand-ins for the layouts of Debian, Red Hat and SUSE."""

import re
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from hasys.modules import templates
from hasys.modules.builtin import builtin_modules

SYSTEMCTL = """
cd "$(dirname "$0")/../units"
case $1 in
  cat) cat "$2" ;;
  show) cat "$4" ;;
  list-units) ls | grep @ ;;
  *) test -e "$(eval echo \\$$#)" && echo "$@" ;;
esac
"""
NGINX = "echo '  root ROOT/usr/share/nginx/html;'; echo '# root ROOT/var/www;'"
SUSE_REDIS = {"units/redis@a.service": "argv[]=redis-server ROOT/etc/redis/a.conf", "etc/redis/a.conf": "dir /data/a/"}


def run_on(root: Path, files: Mapping[str, str], command: Sequence[str], unit: str = "") -> str:
    """Run a module's command on a machine that consists of ``files``, and return the first line of its output."""
    for name, text in {"bin/systemctl": SYSTEMCTL, "units/none": "", **files}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text.replace("ROOT", str(root)))
        (root / name).chmod(0o755)
    relocated = (re.sub(r"/(etc|var|srv|usr)/", rf"{root}\g<0>", word) for word in command)
    argv = [templates.substitute_placeholders(word, {"unit": unit}) for word in relocated]
    result = subprocess.run(argv, env={"PATH": f"{root}/bin:/bin"}, capture_output=True, text=True, check=False)
    return "" if result.returncode else result.stdout.partition("\n")[0].replace(str(root), "")


@pytest.mark.parametrize(
    ("parameter", "unit", "files", "expected"),
    [
        ("mariadb unit", "", {"units/mysql.service": "", "units/mysqld.service": ""}, "mysqld.service"),
        ("mariadb config-file", "", {"etc/my.cnf": "[mysqld]"}, "/etc/my.cnf"),
        ("mariadb config-file", "", {"etc/my.cnf": "[client]\npassword = secret"}, ""),
        ("mariadb config-file", "", {}, ""),
        ("mariadb config-folder", "", {"etc/mysql/a": ""}, "/etc/mysql"),
        (
            "mariadb config-folder", "",
            {"etc/mysql/a": "", "etc/my.cnf.d/a": "", "etc/my.cnf": "!includedir ROOT/etc/my.cnf.d"}, "/etc/my.cnf.d",
        ),
        ("redis unit", "", {"units/redis.service": ""}, "redis.service"),
        ("redis unit", "", SUSE_REDIS, "redis@a.service"),
        ("redis folder", "redis@a.service", SUSE_REDIS, "/data/a"),
        ("redis folder", "redis.service", {"etc/redis.conf": 'dir "/data/b"'}, "/data/b"),
        ("website folder", "httpd.service", {"var/www/a": "", "usr/share/nginx/html/a": ""}, "/var/www"),
        ("website folder", "apache2.service", {"srv/www/a": ""}, "/srv/www"),
        (
            "website folder", "nginx.service",
            {"bin/nginx": NGINX, "var/www/a": "", "usr/share/nginx/html/a": ""},
            "/usr/share/nginx/html",
        ),
    ],
)  # fmt: skip
def test_parameter_is_detected(tmp_path: Path, parameter: str, unit: str, files: dict[str, str], expected: str) -> None:
    module, name = parameter.split()
    (command,) = (item.find for item in builtin_modules()[module].parameters if item.name == name)
    assert run_on(tmp_path, files, command, unit) == expected


@pytest.mark.parametrize("unit", ["smbd.service", "smb.service"])
def test_samba_starts_the_unit_that_the_machine_has(tmp_path: Path, unit: str) -> None:
    command = builtin_modules()["samba"].prepare[1].run
    assert run_on(tmp_path, {f"units/{unit}": ""}, command) == f"enable --now {unit}"
