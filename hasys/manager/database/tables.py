"""The tables as this version has them. Times are seconds since 1970; secrets are kept as their SHA-256 alone."""

from __future__ import annotations

import sqlalchemy as sa

METADATA = sa.MetaData()

USERS = sa.Table(
    "people",
    METADATA,
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("password", sa.Text, nullable=False, default=""),  # argon2; empty: was invited, has none yet
    sa.Column("administrator", sa.Boolean, nullable=False, default=False),
    sa.Column("locked", sa.Boolean, nullable=False, default=False),
    sa.Column("seen", sa.Double),
    sa.Column("language", sa.Text, nullable=False, default=""),
    sa.Column("theme", sa.Text, nullable=False, default=""),
    sa.Column("time_zone", sa.Text, nullable=False, default=""),
    sa.Column("groups", sa.Text, nullable=False, default=""),  # of the directory at the last login, one a line
)

LOGIN_LINKS = sa.Table(
    "links",
    METADATA,
    sa.Column("digest", sa.Text, primary_key=True),
    sa.Column("name", sa.Text, nullable=False),  # empty: whoever comes first is the first administrator
    sa.Column("ends", sa.Double, nullable=False),
)

SESSIONS = sa.Table(
    "sessions",
    METADATA,
    sa.Column("digest", sa.Text, primary_key=True),
    sa.Column("name", sa.Text, sa.ForeignKey("people.name", ondelete="CASCADE"), nullable=False),
    sa.Column("created", sa.Double, nullable=False),
    sa.Column("seen", sa.Double, nullable=False),
    sa.Column("address", sa.Text, nullable=False),
    sa.Column("browser", sa.Text, nullable=False),
    sa.Column("ends", sa.Double, nullable=False),  # at the latest
)

AUDIT_LOG = sa.Table(
    "deeds",
    METADATA,
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("time", sa.Double, nullable=False),
    sa.Column("person", sa.Text, nullable=False),
    sa.Column("what", sa.Text, nullable=False),
    sa.Column("address", sa.Text, nullable=False),
)

EVENTS = sa.Table(
    "events",
    METADATA,
    # microseconds since 1970, the next free one: the order of the events is that of their numbers
    sa.Column("id", sa.BigInteger().with_variant(sa.Integer, "sqlite"), primary_key=True, autoincrement=False),
    sa.Column("cluster", sa.Text, nullable=False),
    sa.Column("number", sa.BigInteger, nullable=False),  # the cluster's; they begin again when it is made anew
    sa.Column("recorded", sa.BigInteger, nullable=False),  # microseconds since 1970, by the cluster
    sa.Column("grade", sa.SmallInteger, nullable=False),
    sa.Column("gap", sa.BigInteger),  # before it some are missing: since then
    sa.Column("event", sa.LargeBinary, nullable=False),  # hasys.v1.Event
    sa.Column("story", sa.Text),  # the group whose course it tells (hasys/manager/past/moves.py)
    sa.Index("events_of_story", "cluster", "story", "id"),
    sa.Index("events_by_time", "cluster", "id"),
    sa.Index(
        "events_after_gaps",
        "cluster",
        "id",
        sqlite_where=sa.text("gap IS NOT NULL"),
        postgresql_where=sa.text("gap IS NOT NULL"),
    ),
    sa.Index("events_of_cluster", "cluster", "number", "recorded", unique=True),
    sa.Index("events_by_grade", "grade", "id"),
)

# Found by their words (hasys/manager/past/words.py): FTS5 of SQLite, tsvector of PostgreSQL. Migration 0002 makes it.
EVENT_TERMS = sa.table("event_words", sa.column("rowid", sa.BigInteger), sa.column("words", sa.Text))

EVENT_WATERMARKS = sa.Table(
    "heard",
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("until", sa.BigInteger, nullable=False),  # every event up to then is here
)

OUTAGE_PERIODS = sa.Table(
    "outage_periods",  # the state of a group while its cluster recorded no events (hasys/manager/outages/tracker.py)
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("group", sa.Text, primary_key=True),
    sa.Column("begin", sa.BigInteger, primary_key=True, autoincrement=False),  # microseconds since 1970
    sa.Column("end", sa.BigInteger, nullable=False),
    sa.Column("state", sa.Text, nullable=False),  # up, down or unknown
    sa.Column("cause", sa.Text, nullable=False),
    sa.Column("epoch", sa.BigInteger, nullable=False),
    sa.Column("provisional", sa.Boolean, nullable=False),
)

OUTAGE_CHECKPOINTS = sa.Table(
    "outage_checkpoints",
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("state", sa.Text, nullable=False),  # JSON of OutageTracker.checkpoint
)

NODE_METRICS = sa.Table(
    "figures",
    METADATA,
    sa.Column("cluster", sa.Text, nullable=False),
    sa.Column("node", sa.Text, nullable=False),
    sa.Column("begin", sa.BigInteger, nullable=False),  # seconds since 1970
    sa.Column("body", sa.LargeBinary, nullable=False),  # floats (hasys/manager/past/figures.py)
    sa.Index("figures_of_node", "cluster", "node", "begin"),
    sa.Index("figures_by_time", "begin"),
)

SETTINGS = sa.Table(
    "settings",
    METADATA,
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.Text, nullable=False),
)

EVENT_ACKNOWLEDGEMENTS = sa.Table(
    "acknowledged",
    METADATA,
    sa.Column("event", sa.BigInteger, primary_key=True, autoincrement=False),  # its number in `events`
    sa.Column("person", sa.Text, nullable=False),
    sa.Column("time", sa.Double, nullable=False),
    sa.Column("word", sa.Text, nullable=False),
    sa.Column("name", sa.Text, nullable=False),  # of the event in its cluster
)

GROUP_ACKNOWLEDGEMENTS = sa.Table(
    "standing",  # groups whose present trouble somebody takes care of
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("group", sa.Text, primary_key=True),
    sa.Column("event", sa.BigInteger, nullable=False),
    sa.Column("level", sa.SmallInteger, nullable=False),  # how bad it is at most
)

# ---------------------------------------------------------------- notifications; bodies are messages of manager.proto
CONTACTS = sa.Table(
    "contacts",
    METADATA,
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("body", sa.LargeBinary, nullable=False),  # without the secrets
    sa.Column("secrets", sa.Text, nullable=False),  # encrypted with the key in the manager's folder
    sa.Column("alive", sa.Text, nullable=False, default=""),  # day of the last sign of life
)

RULES = sa.Table(
    "rules",
    METADATA,
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("body", sa.LargeBinary, nullable=False),
)

SILENCES = sa.Table(
    "silences",
    METADATA,
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("body", sa.LargeBinary, nullable=False),
)

EVENT_CURSORS = sa.Table(
    "followed",  # up to where the events of a cluster have become incidents
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("event", sa.BigInteger, nullable=False),
    sa.Column("time", sa.Double, nullable=False),  # of the latest of them, by the cluster's clock
)

OPEN_INCIDENTS = sa.Table(
    "gatherings",  # incidents that were not told yet, and troubles that are not over
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("subject", sa.Text, primary_key=True),
    sa.Column("incident", sa.LargeBinary, nullable=False),
    sa.Column("state", sa.Text, nullable=False),
)

DELIVERIES = sa.Table(
    "deliveries",
    METADATA,
    sa.Column("id", sa.Text, primary_key=True),  # grows with time
    sa.Column("contact", sa.Text, nullable=False),
    sa.Column("state", sa.Text, nullable=False, index=True),
    sa.Column("body", sa.LargeBinary, nullable=False),  # Delivery
    sa.Column("incident", sa.LargeBinary, nullable=False),
    sa.Column("tried", sa.Double),  # for the first time
    sa.Column("hushed", sa.Boolean, nullable=False),  # a silence held it back
)
