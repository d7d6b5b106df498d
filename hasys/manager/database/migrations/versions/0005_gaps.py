"""Add indexes that find a cluster's events by time, and the few events that follow a gap, without a table scan."""

import sqlalchemy as sa
from alembic import op

revision = "0005"
down_revision = "0004"


def upgrade() -> None:
    follows_gap = sa.text("gap IS NOT NULL")
    op.create_index(
        "events_after_gaps", "events", ["cluster", "id"], sqlite_where=follows_gap, postgresql_where=follows_gap
    )
    op.create_index("events_by_time", "events", ["cluster", "id"])
