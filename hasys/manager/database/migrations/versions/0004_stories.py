"""Add the column ``story``, so that the lifecycle events of a group can be found without the full-text index."""

import sqlalchemy as sa
from alembic import op

from hasys.manager.history.failover_timelines import group_of_lifecycle_event
from hasys.v1 import objects_pb2 as pb

revision = "0004"
down_revision = "0003"

_EVENTS = sa.table(
    "events", sa.column("id", sa.BigInteger), sa.column("event", sa.LargeBinary), sa.column("story", sa.Text)
)
_BATCH_SIZE = 5_000


def upgrade() -> None:
    op.add_column("events", sa.Column("story", sa.Text))
    connection, last_id = op.get_bind(), -1
    batch = sa.select(_EVENTS.c.id, _EVENTS.c.event).order_by(_EVENTS.c.id).limit(_BATCH_SIZE)
    update = sa.update(_EVENTS).where(_EVENTS.c.id == sa.bindparam("own")).values(story=sa.bindparam("group"))
    while rows := connection.execute(batch.where(_EVENTS.c.id > last_id)).all():
        last_id = rows[-1].id
        values = [{"own": row.id, "group": group_of_lifecycle_event(pb.Event.FromString(row.event))} for row in rows]
        if updates := [value for value in values if value["group"]]:
            connection.execute(update, updates)
    op.create_index("events_of_story", "events", ["cluster", "story", "id"])
