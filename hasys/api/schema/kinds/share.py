"""The Share kind: a directory that is exported over NFS or SMB."""

from hasys.api.schema.kinds.base import Column, ResourceKind, RestartRole
from hasys.v1 import objects_pb2 as pb

KIND = ResourceKind[pb.Share](
    name="Share",
    field="share",
    plural="shares",
    aliases=(),
    message=pb.Share,
    restart_role=lambda share: RestartRole.EXPORT,
    columns=(
        Column("PATH", lambda share: share.spec.path),
        Column("PROTOCOL", lambda share: pb.ShareSpec.Protocol.Name(share.spec.protocol)),
        Column("CLIENTS", lambda share: ",".join(share.spec.clients)),
    ),
)
