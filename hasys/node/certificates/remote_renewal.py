"""Renew the certificate of a member whose version has no certificate channel, or for a command of such a version.

Only certificates cross the network, as the arguments and the output of operations. The member therefore keeps its
private key.
"""

import base64
import datetime
from collections.abc import Sequence

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding

from hasys.api.client import Client
from hasys.api.schema.node_steps import job_steps
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.certificates.pki import CertificateAuthority, common_name, organizational_unit, read_certificate
from hasys.util.files import PUBLIC_MODE, replace_file
from hasys.workflows.node_calls import call_step

_REASON = "hasys cluster cert renew"


async def renew_member_certificate(client: Client, node: str, authority: CertificateAuthority) -> datetime.datetime:
    """Give a running member a new certificate for its present key, and return the expiry time. Raises ``Refused``."""
    report = await call_step(client, node, job_steps.certificate(job_steps.NO_JOB, []), _REASON)
    new = authority.extend(_decode(report.output, node, authority.issued.certificate))
    await call_step(client, node, job_steps.certificate(job_steps.NO_JOB, [_encode(new)]), _REASON)
    return new.not_valid_after_utc


def exchange_certificate(config: NodeConfig, renewed: Sequence[str]) -> str:
    """Install the certificate in ``renewed``, if there is one, and return this member's. Raises ``Refused``."""
    current = read_certificate(config.certificate)
    for text in renewed:
        new = _decode(text, config.name, read_certificate(config.ca))
        if (new.subject, new.public_key()) != (current.subject, current.public_key()):
            raise _foreign_certificate(config.name)
        replace_file(config.certificate, new.public_bytes(Encoding.PEM), PUBLIC_MODE)
        current = new
    return _encode(current)


def _encode(certificate: x509.Certificate) -> str:
    return base64.b64encode(certificate.public_bytes(Encoding.DER)).decode()


def _decode(text: str, node: str, ca: x509.Certificate) -> x509.Certificate:
    """Return the certificate in ``text``. Raise ``Refused`` unless ``ca`` has issued it to the member ``node``."""
    try:
        certificate = x509.load_der_x509_certificate(base64.b64decode(text))
        certificate.verify_directly_issued_by(ca)
    except InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError:
        raise _foreign_certificate(node) from None
    if (organizational_unit(certificate), common_name(certificate)) != ("node", node):
        raise _foreign_certificate(node)
    return certificate


def _foreign_certificate(node: str) -> Refused:
    return Refused(msg("remote_certificate.foreign", t"the certificate does not belong to {node} of this cluster"))
