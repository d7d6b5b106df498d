"""Add cluster events, their full-text index, and the settings of the manager."""

import sqlalchemy as sa
from alembic import op

revision = "0002"
down_revision = "0001"

_FTS5_OPTIONS = """words, detail=none, columnsize=0, tokenize="ascii tokenchars '_'\""""


def upgrade() -> None:
    op.create_table(
        "events",
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer, "sqlite"), primary_key=True, autoincrement=False),
        sa.Column("cluster", sa.Text, nullable=False),
        sa.Column("number", sa.BigInteger, nullable=False),
        sa.Column("recorded", sa.BigInteger, nullable=False),
        sa.Column("grade", sa.SmallInteger, nullable=False),
        sa.Column("gap", sa.BigInteger),
        sa.Column("event", sa.LargeBinary, nullable=False),
    )
    op.create_index("events_of_cluster", "events", ["cluster", "number", "recorded"], unique=True)
    op.create_index("events_by_grade", "events", ["grade", "id"])
    if op.get_bind().dialect.name == "sqlite":
        op.execute(f"CREATE VIRTUAL TABLE event_words USING fts5({_FTS5_OPTIONS})")
    else:
        op.execute("CREATE TABLE event_words (rowid bigint PRIMARY KEY, words tsvector NOT NULL)")
        op.execute("CREATE INDEX event_words_index ON event_words USING gin (words)")
    op.create_table(
        "heard",
        sa.Column("cluster", sa.Text, primary_key=True),
        sa.Column("until", sa.BigInteger, nullable=False),
    )
    op.create_table(
        "settings",
        sa.Column("name", sa.Text, primary_key=True),
        sa.Column("value", sa.Text, nullable=False),
    )
