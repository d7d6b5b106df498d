"""Build a database and the requests that change its replica record."""

from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb


def database(**spec):
    obj = pb.Object()
    obj.postgresql.metadata.name, obj.postgresql.metadata.group = "db", "web"
    obj.postgresql.spec.CopyFrom(pb.PostgreSQLSpec(cluster="15/main", **spec))
    return obj


def change_request(node="n1", epoch=1, generation=0, **change):
    return api_pb2.ChangeCopiesRequest(
        node=node, group="web", name="db", epoch=epoch, generation=generation, **(change or {"begin": {"known": 1}})
    )


async def start_primary(node):
    """Make n1 the primary on timeline 2, with n2 as its synchronous standby, and return the record."""
    await node.change_copies(change_request())
    await node.change_copies(change_request(generation=1, lead={"number": 2, "system": "7", "floor": 10}))
    return await node.change_copies(change_request(generation=2, pair={"partner": "n2", "floor": 20}))
