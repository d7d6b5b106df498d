"""Test which home directories belong to an FTP server."""

import os
from pathlib import Path

import pytest

from hasys.comparison.machine import Machine
from hasys.features.protect.steps.services.login_homes import find_login_homes
from hasys.model.service_protection import Listener
from tests.support.surveyed_files import write


@pytest.mark.skipif(os.geteuid() != 0, reason="changes owners")
def test_ftp_server_with_pam_has_the_homes_of_users_who_are_not_administrators(tmp_path: Path) -> None:
    users = {"scanner": (1001, "$6$a"), "boss": (1002, "$6$b"), "locked": (1003, "!")}
    files = {
        "etc/passwd": "".join(f"{name}:x:{uid}:1::/home/{name}:/bin/sh\n" for name, (uid, _) in users.items()),
        "etc/shadow": "".join(f"{name}:{password}:::::::\n" for name, (_, password) in users.items()),
        "etc/group": "sudo:x:27:boss\n",
        "etc/pam.d/ftpd": "@include common-auth\n",
    }
    write(tmp_path, files | {f"home/{name}/file": "" for name in users})
    for name, (uid, _) in users.items():
        os.chown(tmp_path / "home" / name, uid, 1)
    machine = Machine(str(tmp_path))
    assert find_login_homes(machine, {"ftpd"}, [Listener("tcp", 21, "::")]) == {"/home/scanner"}
    assert not find_login_homes(machine, {"ftpd"}, [Listener("tcp", 80, "::")])
    assert not find_login_homes(machine, {"other"}, [Listener("tcp", 21, "::")])


@pytest.mark.skipif(os.geteuid() != 0, reason="changes owners")
@pytest.mark.parametrize(
    ("changes", "homes"),
    [
        ({}, ["/home"]),
        ({"home/other/file": ""}, [f"/home/{name}" for name in "abcde"]),
        ({"etc/ftpusers": "root\ne\n"}, [f"/home/{name}" for name in "abcd"]),
        ({"etc/sudoers.d/local": "e ALL=(ALL) ALL\n"}, [f"/home/{name}" for name in "abcd"]),
        ({"etc/group": "cdrom:x:24:e\n"}, [f"/home/{name}" for name in "abcd"]),
        ({"etc/vsftpd.conf": "#local_enable=YES\nanonymous_enable=YES\n"}, []),
        ({"etc/pam.d/vsftpd": "#@include common-auth\nauth required pam_userdb.so\n"}, []),
    ],
)
def test_homes_that_ftp_does_not_serve_are_left_out(tmp_path: Path, changes: dict[str, str], homes: list[str]) -> None:
    users = dict(zip("abcde", range(1001, 1006), strict=True))
    files = {
        "etc/passwd": "".join(f"{name}:x:{uid}:1::/home/{name}:/bin/sh\n" for name, uid in users.items()),
        "etc/shadow": "".join(f"{name}:$6$a:::::::\n" for name in users),
        "etc/pam.d/vsftpd": "@include common-auth\n",
        "etc/vsftpd.conf": "local_enable=YES\n",
    }
    write(tmp_path, files | {f"home/{name}/file": "" for name in users} | changes)
    for name, uid in users.items():
        os.chown(tmp_path / "home" / name, uid, 1)
    assert sorted(find_login_homes(Machine(str(tmp_path)), {"vsftpd"}, [Listener("tcp", 21, "::")])) == homes
