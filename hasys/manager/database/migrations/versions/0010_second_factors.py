"""Add the second factors of users, and record which sessions began at an OpenID Connect provider."""

import sqlalchemy as sa
from alembic import op

revision = "0010"
down_revision = "0009"


def upgrade() -> None:
    op.create_table(
        "second_factors",
        sa.Column("name", sa.Text, sa.ForeignKey("people.name", ondelete="CASCADE"), primary_key=True),
        sa.Column("secret", sa.Text, nullable=False),
        sa.Column("last_step", sa.BigInteger, nullable=False),
        sa.Column("recovery_codes", sa.Text, nullable=False),
    )
    op.add_column("sessions", sa.Column("oidc", sa.Boolean, nullable=False, server_default=sa.false()))
