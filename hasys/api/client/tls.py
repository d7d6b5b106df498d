"""The TLS credentials and gRPC options of servers and clients. Each cluster uses mutual TLS with its own CA."""

import logging
import ssl
import threading
from pathlib import Path

import grpc

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import ConfigRefused
from hasys.util.certificate_validity import is_out_of_date
from hasys.util.files import read_regular, signature
from hasys.util.tls import tls_context

log = logging.getLogger(__name__)

MAX_MESSAGE_BYTES = 4 * 1024 * 1024
"""The maximum size of a request, which gRPC checks before parsing. A response may be four times as large."""
MAX_METADATA_BYTES = 32 * 1024
MAX_CALLS_PER_CONNECTION = 512
"""The maximum number of concurrent calls on a connection. Further calls wait until one finishes."""
MAX_CONNECTION_AGE_MS = 20 * 60 * 1000
"""The age after which a server accepts no new calls on a connection. gRPC adds 10% of jitter.

Open calls continue, and clients transparently reconnect for the next one. Closing the connection frees gRPC's memory of
cancelled streams, and ends the trust in a certificate that has expired or been replaced since the handshake.
"""


class TlsIdentity:
    """The certificate and key of this process. A renewed certificate is used from the next connection on.

    gRPC fetches the certificate from its own thread, so reloading is protected by a lock.
    """

    def __init__(self, ca: Path, certificate: Path, key: Path) -> None:
        """Read the files. Raise ``ConfigRefused`` if they are missing or do not match each other."""
        self._files = (("tls.ca", ca), ("tls.certificate", certificate), ("tls.key", key))
        self._lock = threading.Lock()
        self._last_signature = self._file_change_signatures()
        self._pems, self.tunnel_context = self._read()
        """The context is for the client's end of the API tunnel, so that a connection need not read the files."""
        self.version = 1
        """A counter that increases with every renewal."""

    def reload(self) -> bool:
        """Reread the files if they changed, and return whether a new certificate was loaded.

        Keep the previous certificate if the files are unusable, as they are in the middle of a renewal.
        """
        with self._lock:
            current = self._file_change_signatures()
            if current == self._last_signature:
                return False
            try:
                pems, context = self._read()
            except ConfigRefused as e:
                log.warning("keeping the previous certificate: %s", e)
                self._last_signature = current
                return False
            if current != self._file_change_signatures():  # replaced during the read; retry next time
                return False
            self._last_signature, self._pems, self.tunnel_context = current, pems, context
            self.version += 1
            return True

    def is_out_of_date(self) -> bool:
        """Return whether this machine's clock is outside the validity period of the certificate or of a CA."""
        ca, certificate, _ = self._pems
        return is_out_of_date(certificate) or is_out_of_date(ca)

    def server_credentials(self) -> grpc.ServerCredentials:
        """Return server credentials that require a client certificate from the cluster's CA and follow renewals."""

        def fetch() -> grpc.ServerCertificateConfiguration | None:
            return self._server_certificate_config() if self.reload() else None

        return grpc.dynamic_ssl_server_credentials(
            self._server_certificate_config(),
            fetch,  # type: ignore[arg-type]  # the stubs omit None, which means unchanged
            require_client_authentication=True,
        )

    def client_credentials(self) -> grpc.ChannelCredentials:
        """Return channel credentials that present the most recently loaded certificate and verify the server's."""
        ca, certificate, key = self._pems
        return grpc.ssl_channel_credentials(root_certificates=ca, private_key=key, certificate_chain=certificate)

    def _server_certificate_config(self) -> grpc.ServerCertificateConfiguration:
        ca, certificate, key = self._pems
        return grpc.ssl_server_certificate_configuration([(key, certificate)], root_certificates=ca)

    def _file_change_signatures(self) -> tuple[tuple[int, int, int] | None, ...]:
        return tuple(signature(path) for _, path in self._files)

    def _read(self) -> tuple[tuple[bytes, bytes, bytes], ssl.SSLContext]:
        ca, certificate, key = (read_pem(field, path) for field, path in self._files)
        (_, ca_file), (_, certificate_file), (_, key_file) = self._files
        try:
            context = tls_context(ca_file, certificate_file, key_file, server=False)
        except (ssl.SSLError, OSError) as e:
            names = f"{certificate_file}, {key_file}, {ca_file}"
            raise ConfigRefused(
                msg(
                    "api_tls.files_mismatch",
                    "{names}: the files do not match or are corrupt ({cause}); restore them from a backup",
                    names=names,
                    cause=e.strerror or e,
                )
            ) from None
        return (ca, certificate, key), context


def read_pem(field: str, path: Path) -> bytes:
    """Return the contents of a PEM file. Raise ``ConfigRefused``, naming the field and the file, on failure."""
    try:
        data = read_regular(path)
    except OSError as e:
        raise ConfigRefused(concat(field, ": ", path, ": ", e.strerror)) from None
    if b"-----BEGIN " not in data:
        raise ConfigRefused(msg("api_tls.not_pem", t"{field}: {path} is not a PEM file"))
    return data


SERVER_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.so_reuseport", 0),  # a second process must fail to bind, not share the port
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", 4 * MAX_MESSAGE_BYTES),
    ("grpc.max_metadata_size", MAX_METADATA_BYTES),
    ("grpc.max_concurrent_streams", MAX_CALLS_PER_CONNECTION),
    ("grpc.max_connection_age_ms", MAX_CONNECTION_AGE_MS),
    ("grpc.server_handshake_timeout_ms", 5_000),  # drop silent connections quickly
    ("grpc.http2.min_ping_interval_without_data_ms", 100),  # clients ping several times a second
    ("grpc.http2.min_recv_ping_interval_without_data_ms", 100),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.bdp_probe", 0),  # BDP pings delay keep-alives, and there is no bulk data
    ("grpc.keepalive_permit_without_calls", 1),
)

CHANNEL_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.max_receive_message_length", 4 * MAX_MESSAGE_BYTES),  # a list can be larger than a request
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_metadata_size", MAX_METADATA_BYTES),
    ("grpc.keepalive_time_ms", 500),  # with the timeout, detects a frozen server in 1.1 s (1.6 s after a ping)
    ("grpc.http2.ping_timeout_ms", 600),  # gRPC pings at most once a second; keepalive_timeout_ms has no effect
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 1_000),  # also the timeout of one connection attempt
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.enable_retries", 0),  # retries are decided in hasys/api/client/rpc_caller.py
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),  # $https_proxy is for the web and cannot reach the members
)
