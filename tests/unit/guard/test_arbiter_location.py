"""Test the text form of an arbiter, the credentials file, the signature of S3 requests, and damaged records."""

import hashlib
import random
from contextlib import suppress

import pytest

from hasys.config.arbiter import parse_credentials, parse_location
from hasys.guard.arbiter_disk import TornWrite
from hasys.guard.arbiter_s3 import sign
from hasys.guard.arbiter_storage import decode_record, encode_record
from hasys.lease.arbiter_records import Record
from hasys.lease.disk_lock import ClaimBlock, LockClaim
from hasys.model.errors import ConfigRefused, Refused
from tests.support.messages import pattern

RECORD = Record(7, 5, False, ClaimBlock("n1", 3, 7, 5.0, {"web": LockClaim(7, owned=True)}))


@pytest.mark.parametrize(
    ("text", "kind", "canonical"),
    [
        ("/dev/disk/by-path/ip-192.0.2.1:3260-lun-0", "disk", ""),
        ("nfs:/mnt/my nas/", "nfs", "nfs:/mnt/my nas"),
        ("smb:/mnt/nas", "smb", ""),
        ("s3://b1/a/b?endpoint=http://[fd00::1]:9000&region=x", "s3", ""),
        (
            "s3://b1/?endpoint=https://s3.eu-west-1.amazonaws.com/",
            "s3",
            "s3://b1?endpoint=https://s3.eu-west-1.amazonaws.com&region=eu-west-1",
        ),
    ],
)
def test_location_reads_back_from_its_text(text: str, kind: str, canonical: str) -> None:
    location = parse_location(text)
    assert (location.kind, str(location)) == (kind, canonical or text)
    assert parse_location(str(location)) == location


@pytest.mark.parametrize(
    ("text", "code"),
    [
        *((t, "remote_path") for t in ("nas:/x", "//nas/x", "\\\\nas\\x", "nfs://nas/x", "smb://u:SECRET@nas/x")),
        *((f"s3://{t}", "invalid_bucket") for t in ("", "u:SECRET@b1", "b1/../x", "b1//x", "b1?secret=SECRET")),
        *(
            (f"s3://b1?endpoint={t}", "invalid_endpoint")
            for t in ("", "host", "ftp://host", "http://u:SECRET@host", "http://host/b1", "http://host:99999")
        ),
        ("s3://b1?endpoint=http://host&region=a b", "invalid_region"),
    ],
)
def test_invalid_location_is_refused_without_being_quoted(text: str, code: str) -> None:
    with pytest.raises(ConfigRefused, match=pattern(f"arbiter_location.{code}")) as error:
        parse_location(text)
    assert "SECRET" not in str(error.value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "text",
    [
        "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = a/b+c=\r\nregion = x\r\n",
        "export AWS_SECRET_ACCESS_KEY='a/b+c='\n# AWS_ACCESS_KEY_ID=old\nAWS_ACCESS_KEY_ID=id",
    ],
)
def test_credentials_are_read_in_their_usual_forms(text: str, encoding: str) -> None:
    assert parse_credentials(text.encode(encoding), "file") == ("id", "a/b+c=")


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("id:SECRET", "invalid_credentials"),
        ("aws_access_key_id =\naws_secret_access_key=SECRET", "invalid_credentials"),
        ("aws_access_key_id=a\naws_secret_access_key=SECRET\n" * 2, "invalid_credentials"),
        ("aws_access_key_id=a\naws_secret_access_key=SECRET\naws_session_token=t", "temporary_credentials"),
    ],
)
def test_unusable_credentials_are_refused_without_being_quoted(text: str, code: str) -> None:
    with pytest.raises(ConfigRefused, match=pattern(f"arbiter_location.{code}")) as error:
        parse_credentials(text.encode(), "file")
    assert "SECRET" not in str(error.value)


def test_signature_matches_the_example_in_the_s3_manual() -> None:
    headers = {
        "host": "examplebucket.s3.amazonaws.com",
        "range": "bytes=0-9",
        "x-amz-content-sha256": hashlib.sha256().hexdigest(),
        "x-amz-date": "20130524T000000Z",
    }
    signed = sign("GET", "/test.txt", headers, "us-east-1", ("id", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"))
    assert signed["authorization"].endswith("=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41")


def test_damaged_record_is_torn_or_refused_and_never_another_record() -> None:
    rng, encoded = random.Random(0), encode_record("id", RECORD)
    for _ in range(500):
        data = bytearray(encoded[: rng.randint(1, 2 * len(encoded))])
        data[rng.randrange(len(data))] = rng.randrange(256)
        with suppress(TornWrite, Refused):
            assert decode_record(bytes(data), "id", "n1", "name", "advice") in (RECORD, None)


@pytest.mark.parametrize(("cluster", "node", "code"), [("other", "n1", "other_cluster"), ("id", "n2", "other_data")])
def test_foreign_record_is_refused(cluster: str, node: str, code: str) -> None:
    with pytest.raises(Refused, match=pattern(f"arbiter_disk.{code}")):
        decode_record(encode_record("id", RECORD), cluster, node, "name", "advice")
