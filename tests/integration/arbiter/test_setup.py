"""Test how ``hasys init`` and ``hasys doctor`` accept and refuse a share or a bucket as the arbiter."""

import json
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import Result

from hasys.config.arbiter import CREDENTIALS_FILE
from hasys.config.node_yaml_parser import load
from hasys.guard.arbiter_share import FILE_BYTES
from hasys.model.errors import Refused
from hasys.node.doctor.arbiter import SHARING_CHECK, STORAGE_CHECK, call_with_timeout, check_arbiter
from hasys.node.doctor.host_checks import BAD, WARN
from tests.support import certs
from tests.support.arbiter.bucket_mock import BUCKET, SECRET_KEY, BucketMock, serving, write_credentials
from tests.support.arbiter.fake_mount import NFS_MOUNT, SMB_MOUNT, mounter
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message, pattern

Init = Callable[..., Result]


@pytest.fixture
def init(hasys: Run, tmp_path: Path) -> Init:
    """Return a function that creates a cluster in which this machine has the address of n1, by default."""

    def run(*options: object, n1: str = "127.0.0.1") -> Result:
        nodes = ("--node", f"n1={n1}", "--node", "n2=192.0.2.12", "--profile", "wan")
        return hasys("init", "--cluster", "c", *nodes, "--save-to", tmp_path / "c", "--policy", "arbiter", *options)

    return run


@pytest.fixture
def bucket() -> Iterator[BucketMock]:
    with serving(BucketMock()) as server:
        yield server


@pytest.fixture
def bucket_options(bucket: BucketMock, tmp_path: Path) -> list[object]:
    keys = write_credentials(tmp_path / "keys")
    return ["--arbiter", f"s3://{BUCKET}/a/", "--arbiter-endpoint", bucket.endpoint, "--arbiter-credentials", keys]


@pytest.fixture
def mount(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    return mounter(tmp_path, monkeypatch)


def assert_refused(result: Result, tmp_path: Path, code: str, **arguments: object) -> None:
    assert result.exit_code, result.output
    assert has_message(result.output, code, **arguments), result.output
    assert SECRET_KEY not in result.output
    assert not (tmp_path / "c").exists()


@pytest.mark.parametrize(("fields", "kind"), [(NFS_MOUNT, "nfs"), (SMB_MOUNT, "smb")], ids=["nfs", "smb"])
@pytest.mark.parametrize("name", ["", "lock"], ids=["directory", "file"])
def test_share_is_recognized_and_is_refused_once_it_is_not_mounted(
    init: Init, mount: Callable[[str], None], tmp_path: Path, fields: str, kind: str, name: str
) -> None:
    (share := tmp_path / "nas").mkdir()
    mount(fields)
    assert init("--arbiter", share / name).exit_code == 0
    config = load(tmp_path / "c" / "n2")
    assert str(config.arbiter) == f"{kind}:{share / name}"
    (file,) = share.iterdir()
    assert (file.name, file.stat().st_size) == (name or f"hasys-{config.cluster_id}", FILE_BYTES)
    storage, sharing = check_arbiter(config)
    assert (storage.check, sharing.check, sharing.state) == (STORAGE_CHECK, SHARING_CHECK, WARN)
    assert has_message(sharing.detail, "doctor_arbiter.not_writing", names="n2, n1")
    mount("ext4 /dev/sda1 rw")
    (finding,) = check_arbiter(config)
    assert finding.state == BAD
    assert has_message(finding.detail, "arbiter_share.not_mounted")


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ("ext4 /dev/sda1 rw", "arbiter_setting.not_on_share"),
        (NFS_MOUNT.replace("hard", "soft"), "arbiter_share.option_missing"),
        (NFS_MOUNT.replace("rw", "ro"), "arbiter_share.option_missing"),
        (NFS_MOUNT.replace("tcp", "udp"), "arbiter_share.option_forbidden"),
        (SMB_MOUNT.replace("cache=none", "cache=strict"), "arbiter_share.option_missing"),
        (SMB_MOUNT + ",nostrictsync", "arbiter_share.option_forbidden"),
    ],
    ids=["not mounted", "soft", "read-only", "udp", "cached", "no flush"],
)
@pytest.mark.parametrize("name", ["", "lock"], ids=["directory", "file"])
def test_unfit_mount_is_refused_and_nothing_is_created(
    init: Init, mount: Callable[[str], None], tmp_path: Path, fields: str, code: str, name: str
) -> None:
    (share := tmp_path / "nas").mkdir()
    mount(fields)
    assert_refused(init("--arbiter", share / name), tmp_path, code)
    assert not [*share.iterdir()]


def test_existing_file_on_share_is_not_overwritten(init: Init, mount: Callable[[str], None], tmp_path: Path) -> None:
    (file := tmp_path / "report").write_bytes(b"x" * FILE_BYTES)
    mount(NFS_MOUNT)
    assert_refused(init("--arbiter", file), tmp_path, "arbiter_disk.other_data")
    assert file.read_bytes() == b"x" * FILE_BYTES


def test_other_machine_contacts_no_storage(
    init: Init, bucket: BucketMock, bucket_options: list[object], tmp_path: Path
) -> None:
    assert init(*bucket_options, n1="192.0.2.11").exit_code == 0
    assert not bucket.objects


def test_secret_is_only_in_a_private_file_of_each_node(
    init: Init, hasys: Run, bucket: BucketMock, bucket_options: list[object], tmp_path: Path
) -> None:
    result, out = init(*bucket_options), tmp_path / "c"
    assert result.exit_code == 0, result.output
    assert has_message(result.output, "doctor_arbiter.served_by_node", node="n1")
    assert str(load(out / "n2").arbiter) == f"s3://{BUCKET}/a?endpoint={bucket.endpoint}&region=us-east-1"
    with_secret = {file for file in out.rglob("*") if file.is_file() and SECRET_KEY.encode() in file.read_bytes()}
    assert with_secret == {out / "n1" / CREDENTIALS_FILE, out / "n2" / CREDENTIALS_FILE}
    assert {file.stat().st_mode & 0o777 for file in with_secret} == {0o600}
    (out / "n1" / CREDENTIALS_FILE).unlink()
    findings = {f["check"]: f for f in json.loads(hasys("doctor", "--config", out / "n1", "-o", "json").stdout)}
    assert findings[STORAGE_CHECK]["state"] == BAD
    assert has_message(str(findings[STORAGE_CHECK]), "arbiter_s3.credentials_unreadable")


@pytest.mark.parametrize(
    ("defect", "value", "code"),
    [
        ("ignored_header", "if-match", "arbiter_bucket.condition_ignored"),
        ("ignored_header", "if-none-match", "arbiter_bucket.condition_ignored"),
        ("checks_before_body", True, "arbiter_bucket.condition_not_atomic"),
        ("limits_rate", True, "arbiter_bucket.advice_rate_limit"),
    ],
)
def test_bucket_without_sound_conditional_writes_is_refused(
    init: Init, bucket: BucketMock, bucket_options: list[object], tmp_path: Path, defect: str, value: object, code: str
) -> None:
    setattr(bucket, defect, value)
    assert_refused(init(*bucket_options), tmp_path, code)


def test_cached_and_versioned_buckets_are_reported(
    init: Init, bucket: BucketMock, bucket_options: list[object], tmp_path: Path
) -> None:
    bucket.is_versioned = True
    assert has_message(init(*bucket_options).output, "doctor_arbiter.versioned")
    bucket.cached = dict(bucket.objects)
    (finding,) = check_arbiter(load(tmp_path / "c" / "n1"))
    assert has_message(finding.detail, "arbiter_storage.stale_read")


def test_wrong_bucket_options_are_refused(init: Init, bucket_options: list[object], tmp_path: Path) -> None:
    wrong_keys = write_credentials(tmp_path / "wrong", access_key="other")
    for options, code in (
        ([*bucket_options, "--arbiter-credentials", wrong_keys], "arbiter_bucket.advice_credentials"),
        ([*bucket_options, "--arbiter", "s3://absent"], "arbiter_bucket.advice_create"),
        ([*bucket_options, "--arbiter", f"s3://key:{SECRET_KEY}@locks"], "arbiter_location.invalid_bucket"),
        ([*bucket_options, "--arbiter", "/dev/sdx"], "arbiter_setting.options_need_bucket"),
        ([*bucket_options, "--arbiter-ca", wrong_keys], "arbiter_setting.invalid_ca"),
        (bucket_options[:4], "arbiter_setting.credentials_required"),
        (bucket_options[:2], "arbiter_location.invalid_endpoint"),
    ):
        assert_refused(init(*options), tmp_path, code)


def test_private_ca_must_be_given_and_is_stored_for_both_nodes(init: Init, tmp_path: Path) -> None:
    files, server = certs.issue(certs.make_ca(), tmp_path / "tls", "s3", ips=("127.0.0.1",)), BucketMock()
    server.use_tls(files.certificate, files.key)
    location = f"s3://{BUCKET}?endpoint={server.endpoint}"
    options = ("--arbiter", location, "--arbiter-credentials", write_credentials(tmp_path / "keys"))
    with serving(server):
        assert_refused(init(*options), tmp_path, "arbiter_s3.untrusted_certificate")
        assert init(*options, "--arbiter-ca", files.ca).exit_code == 0
        assert next(check_arbiter(load(tmp_path / "c" / "n2"))).state != BAD


def test_hung_storage_does_not_block_a_command() -> None:
    released = threading.Event()
    with pytest.raises(Refused, match=pattern("doctor_arbiter.hung")):
        call_with_timeout("/mnt/nas", released.wait, timeout=0)
    released.set()
