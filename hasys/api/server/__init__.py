"""The API server, which runs inside every store process."""

from hasys.api.server.grpc_server import ApiServer

__all__ = ["ApiServer"]
