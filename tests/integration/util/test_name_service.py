"""Test lookups while the name service answers, and while it is silent."""

import fcntl
import grp
import math
import os
import pwd
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hasys.util import commands, name_service
from hasys.util.name_service import NoAnswer, find_group, find_user, list_groups
from tests.support.messages import pattern
from tests.support.name_service import replace_name_service

DIRECTORY = """flock --shared outage true
case "$*" in
  "passwd kim" | "passwd 5000") echo kim:x:5000:5000:Kim:/home/kim:/bin/sh ;;
  "initgroups app") echo "app        902 7000" ;;
  *) exit 2 ;;
esac"""


@pytest.fixture
def silence(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Callable[[], None]]:
    """Return a function after which the directory does not answer until the test ends."""
    replace_name_service(monkeypatch, tmp_path, DIRECTORY)

    def set_timeouts(seconds: float) -> None:
        monkeypatch.setattr(name_service, "TIMEOUT_SECONDS", seconds)
        monkeypatch.setattr(name_service, "SHORT_TIMEOUT_SECONDS", seconds)

    set_timeouts(60)
    monkeypatch.setattr(name_service, "FRESH_SECONDS", 0)
    with (tmp_path / "outage").open("w") as lock:
        yield lambda: fcntl.flock(lock, fcntl.LOCK_EX) or set_timeouts(0.01)
    finish_queries()


def finish_queries() -> None:
    for done, _ in list(name_service._database._queries.values()):
        assert done.wait(60)


def test_answers_equal_those_of_the_c_library() -> None:
    for user in (pwd.getpwuid(0), pwd.getpwnam("nobody")):
        assert find_user(user.pw_name) == find_user(user.pw_uid) == user
        assert set(list_groups(user)) == set(os.getgrouplist(user.pw_name, user.pw_gid))
        assert find_group(user.pw_gid) == grp.getgrgid(user.pw_gid)


@pytest.mark.anyio
async def test_local_entries_need_no_process(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    calls = replace_name_service(monkeypatch, tmp_path, "exit 2")
    assert (find_user("app").pw_dir, find_user(900).pw_name, find_group("ssl-cert").gr_gid) == ("/srv/app", "app", 902)
    assert await name_service.resolve_host("localhost", 60) == ["127.0.0.1", "::1"]
    assert not calls.exists()


def test_blocking_lookup_asks_a_process_for_a_remote_host(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    replace_name_service(monkeypatch, tmp_path, "echo '192.0.2.7 STREAM db'; echo '192.0.2.7 DGRAM'")
    assert name_service.find_addresses("db") == ["192.0.2.7"]
    assert name_service.find_addresses("localhost") == ["127.0.0.1", "::1"]


@pytest.mark.parametrize("key", ["lee", "broken", "+", "5000", "--help"])
def test_unknown_name_is_not_found(silence: Callable[[], None], key: str) -> None:
    with pytest.raises(KeyError):
        find_user(key)


def test_previous_answers_outlast_an_outage(silence: Callable[[], None]) -> None:
    before = find_user("kim"), list_groups(find_user("app"))
    assert (before[0].pw_uid, before[1]) == (5000, (901, 902, 7000))
    silence()
    assert (find_user("kim"), list_groups(find_user("app"))) == before


def test_local_user_starts_during_an_outage(silence: Callable[[], None], monkeypatch: pytest.MonkeyPatch) -> None:
    assert name_service.setpriv_arguments(900, 901, ()) == ["--reuid=900", "--regid=901", "--clear-groups"]
    silence()
    assert list_groups(find_user("app")) == (901, 902)
    for has_names, groups in ((True, "app,ssl-cert,7000"), (False, "901,902,7000")):
        monkeypatch.setattr(name_service, "_setpriv_accepts_group_names", lambda answer=has_names: answer)
        arguments = name_service.setpriv_arguments(900, 901, (901, 902, 7000))
        assert arguments == ["--reuid=app", "--regid=app", f"--groups={groups}"]


def test_remote_user_does_not_start_without_its_groups(silence: Callable[[], None]) -> None:
    kim = find_user("kim")
    silence()
    with pytest.raises(NoAnswer, match=pattern("name_service.no_answer", name="kim")):
        list_groups(kim)


def test_many_questions_at_once_are_all_answered(silence: Callable[[], None], monkeypatch: pytest.MonkeyPatch) -> None:
    """A failover starts all groups at the same time."""
    barrier = threading.Barrier(name_service.MAX_QUERIES + 1, timeout=60)
    run = commands.run
    monkeypatch.setattr(commands, "run", lambda *args, **kwargs: (barrier.wait(), run(*args, **kwargs))[1])
    with ThreadPoolExecutor(barrier.parties) as threads:
        lookups = [threads.submit(find_user, f"user{number}") for number in range(barrier.parties)]
    assert {type(lookup.exception()) for lookup in lookups} == {KeyError}


def test_fresh_answer_is_reused_unless_it_is_negative_or_a_local_file_changes(
    silence: Callable[[], None], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(name_service, "FRESH_SECONDS", math.inf)
    for _ in range(2):
        find_user("kim")
        with pytest.raises(KeyError):
            find_user("lee")
    (tmp_path / "group").write_text("")
    find_user("kim")
    assert (tmp_path / "calls").read_text().split()[1::2] == ["kim", "lee", "lee", "kim"]


def test_outage_is_named_and_processes_do_not_pile_up(silence: Callable[[], None]) -> None:
    silence()
    for name in ["kim"] * 3 + [f"user{number}" for number in range(2 * name_service.MAX_QUERIES)]:
        with pytest.raises(NoAnswer, match=pattern("name_service.no_answer", name=name)):
            find_user(name)
    assert len(name_service._database._queries) == name_service.MAX_QUERIES


def test_local_file_is_only_a_fallback_if_another_source_comes_first(
    silence: Callable[[], None], tmp_path: Path
) -> None:
    (tmp_path / "nsswitch.conf").write_text("passwd: sss files\n")
    (tmp_path / "passwd").write_text("kim:x:1:1:::\napp:x:2:2:::\n")
    assert find_user("kim").pw_uid == 5000
    silence()
    assert find_user("app").pw_uid == 2
