"""The arbiter's objects in an S3-compatible bucket.

Each node writes the object ``hasys-CLUSTER_ID/NODE``, and tests the server on scratch objects next to it. Every write
is conditional, so that the server rejects one that arrives after a later write.
"""

import secrets
import time
from contextlib import closing
from http import HTTPStatus

from hasys.guard.arbiter_disk import TornWrite
from hasys.guard.arbiter_s3 import Response, S3Connection
from hasys.guard.arbiter_storage import StorageSlot, damaged_error, decode_record, encode_record, stale_read_message
from hasys.lease.arbiter_records import Record, Write
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

RACE_WAIT_SECONDS = 0.2
"""The time that the server gets to begin each of two competing writes in the test of its conditions."""
_REJECTIONS = (HTTPStatus.PRECONDITION_FAILED, HTTPStatus.CONFLICT)


class Bucket:
    """A connection to the bucket. See :class:`hasys.guard.arbiter_storage.Storage`."""

    areas = 1

    def __init__(self, slot: StorageSlot, timeout: float, user: str = "guard") -> None:
        """``timeout`` limits each network operation, in seconds. Each ``user`` has its own scratch object."""
        self._slot, self._timeout = slot, timeout
        self._name = f"{slot.location.name}/{slot.entry_name}"
        self._scratch_key = f"{slot.entry_name}/{slot.node}.{user}"
        self._connection = S3Connection(slot.location, slot.directory, timeout)
        self.strips_quotes = False
        """Whether If-Match must have no quotes, as on some versions of Ceph. The test of the conditions sets this."""
        self.is_versioned = False
        """Whether a response has shown that the bucket retains every version of an object."""

    def close(self) -> None:
        self._connection.close()

    def read(self, node: str) -> tuple[Record | None, str]:
        response = self._connection.request("GET", f"{self._slot.entry_name}/{node}")
        if (response.status, response.error_code) == (HTTPStatus.NOT_FOUND, "NoSuchKey"):
            return None, ""
        etag = self._etag(response)
        advice = msg(
            "arbiter_bucket.wipe_advice", "stop both nodes, then delete the objects below {path}/", path=self._name
        )
        try:
            record = decode_record(response.body, self._slot.cluster, node, self._name, advice)
        except TornWrite:
            record = None
        if record is None:
            raise damaged_error(self._name, node, advice)
        return record, etag

    def write(self, request: Write) -> str:
        body = encode_record(self._slot.cluster, request.record)
        key = f"{self._slot.entry_name}/{self._slot.node}"
        return self._etag(self._connection.request("PUT", key, body, request.tag))

    def write_scratch(self, content: bytes) -> None:
        etag = self._put_scratch(content)
        response = self._connection.request("GET", self._scratch_key)
        if response.status == HTTPStatus.NOT_FOUND or (self._etag(response), response.body) != (etag, content):
            raise Refused(stale_read_message(self._slot.location.name))

    def check_conditional_writes(self) -> None:
        """Raise ``Refused`` unless the server rejects every kind of write that could replace a newer record."""
        stale = self._put_scratch(secrets.token_bytes(16))
        response = self._connection.request("PUT", self._scratch_key, secrets.token_bytes(16), stale)
        if response.status == HTTPStatus.PRECONDITION_FAILED:
            self.strips_quotes, stale = True, stale.strip('"')
            response = self._connection.request("PUT", self._scratch_key, secrets.token_bytes(16), stale)
        current = self._etag(response)
        for etag, header in ((stale, "If-Match"), ("", "If-None-Match")):
            if self._is_accepted(self._connection.request("PUT", self._scratch_key, secrets.token_bytes(16), etag)):
                raise Refused(
                    msg(
                        "arbiter_bucket.condition_ignored",
                        "{address} ignores {header}, so a late write could undo a lock; use a server that supports "
                        "conditional writes",
                        address=self._slot.location.endpoint,
                        header=header,
                    )
                )
        if self._count_accepted_competing_writes(current) > 1:
            raise Refused(
                msg(
                    "arbiter_bucket.condition_not_atomic",
                    "{address} accepted two concurrent writes with the same If-Match, so a late write could undo a "
                    "lock; upgrade the server or use another one",
                    address=self._slot.location.endpoint,
                )
            )

    def _count_accepted_competing_writes(self, etag: str) -> int:
        """Let one write overtake another that is still being sent, and return how many the server accepts.

        A server that evaluates the condition when a request begins, and does not lock the object, accepts both.
        """
        late_body = secrets.token_bytes(16)
        with closing(S3Connection(self._slot.location, self._slot.directory, self._timeout)) as late:
            late.send("PUT", self._scratch_key, late_body, etag, withheld=1)
            time.sleep(RACE_WAIT_SECONDS)
            self._connection.send("PUT", self._scratch_key, secrets.token_bytes(16), etag)
            self._connection.wait_readable(RACE_WAIT_SECONDS)  # A server that locks the object does not answer yet.
            late.send_rest(late_body[-1:])
            return sum(self._is_accepted(connection.receive()) for connection in (late, self._connection))

    def _put_scratch(self, content: bytes) -> str:
        return self._etag(self._connection.request("PUT", self._scratch_key, content))

    def _is_accepted(self, response: Response) -> bool:
        return response.status not in _REJECTIONS and bool(self._etag(response))

    def _etag(self, response: Response) -> str:
        """Return the ETag of a successful response. Raise ``Refused`` for any other response."""
        if response.status == HTTPStatus.OK and response.etag.strip('"'):
            self.is_versioned |= response.is_versioned
            return response.etag.strip('"') if self.strips_quotes else response.etag
        raise Refused(
            msg(
                "arbiter_bucket.request_failed",
                "{path}: the server answered {status}; {advice}",
                path=self._slot.location.name,
                status=f"{response.status} {response.error_code}".rstrip(),
                advice=_advice_for(response),
            )
        )


def _advice_for(response: Response) -> str:
    if response.error_code == "RequestTimeTooSkewed":
        return msg("arbiter_bucket.advice_clock", "correct the clock of this node or of the server")
    if response.error_code == "NoSuchBucket":
        return msg("arbiter_bucket.advice_create", "create the bucket")
    if response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        return msg(
            "arbiter_bucket.advice_credentials",
            "check the credentials, and that they allow GetObject, PutObject and ListBucket",
        )
    if response.status in _REJECTIONS or response.error_code == "NoSuchKey":
        return msg("arbiter_bucket.advice_conflict", "if this persists, check that nothing else writes to the objects")
    if response.status == HTTPStatus.TOO_MANY_REQUESTS or response.error_code == "SlowDown":
        return msg(
            "arbiter_bucket.advice_rate_limit",
            "the server limits the request rate, and hasys writes an object more than once a second; raise the limit, "
            "or use another server if it is fixed, as in Cloudflare R2",
        )
    if response.status == HTTPStatus.NOT_IMPLEMENTED:
        return msg("arbiter_bucket.advice_unsupported", "use a server that supports conditional writes")
    if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return msg("arbiter_bucket.advice_server", "if this persists, see the log of the server")
    return msg("arbiter_bucket.advice_endpoint", "check the endpoint and the region")
