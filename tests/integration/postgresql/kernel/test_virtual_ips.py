"""Test the warning about a virtual IP on which a server does not listen."""

from contextlib import closing
from functools import partial

import pytest

from hasys.api.schema.prose_fields import get_prose
from hasys.reconciler.replicas.postgresql.manager import find_database_addresses
from hasys.resources.postgresql.configuration.monitor import report_configuration
from hasys.resources.postgresql.sql_session import Session
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.environment import SUBNET, Environment
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio]


async def test_a_server_warns_unless_it_listens_or_the_address_is_that_of_another_service(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    unserved, application = f"{SUBNET}.251", {"app": pb.Application()}
    for node in (env.primary, env.sync_standby):
        for address, after, others, warns in (
            (unserved, [], {}, True),
            (unserved, ["pg"], application, True),
            (unserved, ["app"], application, False),
            (node.host, [], {}, False),
        ):
            virtual_ip = pb.VirtualIP(spec=pb.VirtualIPSpec(address=f"{address}/24", after=after))
            find = partial(
                find_database_addresses, {"pg": pb.PostgreSQL(), "ip": virtual_ip, **others}, "pg", node.name
            )
            monkeypatch.setattr(node.replica, "get_virtual_ips", find)
            with closing(Session(node.cluster)) as session:
                await report_configuration(node.replica.context, session)
            warnings = get_prose(node.replica.details.merged().config, "warnings")
            assert any(has_message(text, "postgresql_config.address_not_served") for text in warnings) == warns
