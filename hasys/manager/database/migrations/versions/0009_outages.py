"""Add the outages that the manager observes itself."""

import sqlalchemy as sa
from alembic import op

revision = "0009"
down_revision = "0008"


def upgrade() -> None:
    op.create_table(
        "outage_periods",
        sa.Column("cluster", sa.Text, primary_key=True),
        sa.Column("group", sa.Text, primary_key=True),
        sa.Column("begin", sa.BigInteger, primary_key=True, autoincrement=False),
        sa.Column("end", sa.BigInteger, nullable=False),
        sa.Column("state", sa.Text, nullable=False),
        sa.Column("cause", sa.Text, nullable=False),
        sa.Column("epoch", sa.BigInteger, nullable=False),
        sa.Column("provisional", sa.Boolean, nullable=False),
    )
    op.create_table(
        "outage_checkpoints",
        sa.Column("cluster", sa.Text, primary_key=True),
        sa.Column("state", sa.Text, nullable=False),
    )
    with op.batch_alter_table("followed") as followed:
        followed.drop_column("silent")  # redundant with the open alert in the table "gatherings"
