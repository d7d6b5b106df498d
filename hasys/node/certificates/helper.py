"""Carry out one authenticated certificate request for a member's process, which does not load the large library.

The argument is the path of node.yaml. The request is on the standard input, and the reply on the standard output.
"""

import sys

from hasys.api.join.certificate_channel import ClientRenewal, Contact, HelperRequest, Reply
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import HasysError
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.issuer import Issuer, renew_client
from hasys.node.certificates.recipient import Recipient
from hasys.util import dataclass_json
from hasys.util.certificate_validity import read_key_generation


def respond(config: NodeConfig, request: HelperRequest) -> Reply:
    """Return the reply, which states any error."""
    directory = CaDirectory(config.path.parent.parent / "ca")
    try:
        if isinstance(request, ClientRenewal):
            return renew_client(directory, request.certificate)
        if isinstance(request, Contact):
            Issuer(directory, read_key_generation(config.certificate)).update_member(request.to_member())
            return Reply()
        return Recipient.of_member(config).respond(request)
    except (HasysError, OSError, ValueError) as error:
        return Reply(str(error) or repr(error))


if __name__ == "__main__":
    reply = respond(load(sys.argv[1]), dataclass_json.decode(HelperRequest, sys.stdin.buffer.read()))
    sys.stdout.buffer.write(dataclass_json.encode(reply))
