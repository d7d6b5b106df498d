"""Add the directory groups of users, and a session expiry that makes directory users authenticate again."""

import sqlalchemy as sa
from alembic import op

revision = "0006"
down_revision = "0005"


def upgrade() -> None:
    op.add_column("people", sa.Column("groups", sa.Text, nullable=False, server_default=""))
    op.add_column("sessions", sa.Column("ends", sa.Double, nullable=False, server_default="0"))
    op.execute("UPDATE sessions SET ends = created + 2592000")
