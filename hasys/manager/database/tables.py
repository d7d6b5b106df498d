"""The current schema of the manager's database.

Times are seconds since 1970 unless a comment gives another unit. Link tokens and session secrets are stored only as
SHA-256 digests. The SQL names are a stored format, so some differ from the names of the constants.
"""

import sqlalchemy as sa

METADATA = sa.MetaData()

USERS = sa.Table(
    "people",
    METADATA,
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("password", sa.Text, nullable=False, default=""),  # Argon2 hash; empty if there is no local password
    sa.Column("administrator", sa.Boolean, nullable=False, default=False),
    sa.Column("locked", sa.Boolean, nullable=False, default=False),
    sa.Column("seen", sa.Double),
    sa.Column("language", sa.Text, nullable=False, default=""),
    sa.Column("theme", sa.Text, nullable=False, default=""),
    sa.Column("time_zone", sa.Text, nullable=False, default=""),
    sa.Column("groups", sa.Text, nullable=False, default=""),  # directory groups at the last login, one per line
)

LOGIN_LINKS = sa.Table(
    "links",
    METADATA,
    sa.Column("digest", sa.Text, primary_key=True),
    sa.Column("name", sa.Text, nullable=False),  # the user; empty in the link for the first administrator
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
    sa.Column("ends", sa.Double, nullable=False),  # absolute expiry
    sa.Column("oidc", sa.Boolean, nullable=False, server_default=sa.false()),  # began at an OpenID Connect provider
)

SECOND_FACTORS = sa.Table(
    "second_factors",
    METADATA,
    sa.Column("name", sa.Text, sa.ForeignKey("people.name", ondelete="CASCADE"), primary_key=True),
    sa.Column("secret", sa.Text, nullable=False),  # the TOTP key, encrypted with the key in the data directory
    sa.Column("last_step", sa.BigInteger, nullable=False),  # the time step of the last accepted code
    sa.Column("recovery_codes", sa.Text, nullable=False),  # digests of the unused codes, one per line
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
    # The event's time in microseconds since 1970, or the next unused value. Sorting by ID therefore sorts by time.
    sa.Column("id", sa.BigInteger().with_variant(sa.Integer, "sqlite"), primary_key=True, autoincrement=False),
    sa.Column("cluster", sa.Text, nullable=False),
    sa.Column("number", sa.BigInteger, nullable=False),  # sequence number in the cluster; restarts if it is recreated
    sa.Column("recorded", sa.BigInteger, nullable=False),  # microseconds since 1970, on the cluster's clock
    sa.Column("grade", sa.SmallInteger, nullable=False),
    sa.Column("gap", sa.BigInteger),  # if events are missing before this one, the start of the gap
    sa.Column("event", sa.LargeBinary, nullable=False),  # serialized hasys.v1.Event
    sa.Column(
        "story", sa.Text
    ),  # the group, if this is a lifecycle event (hasys/manager/history/failover_timelines.py)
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

# The full-text index of the events (hasys/manager/history/search_index_tokenizer.py): FTS5 in SQLite, tsvector in
# PostgreSQL. Migration 0002 creates it.
EVENT_TERMS = sa.table("event_words", sa.column("rowid", sa.BigInteger), sa.column("words", sa.Text))

EVENT_WATERMARKS = sa.Table(
    "heard",
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("until", sa.BigInteger, nullable=False),  # all events up to this time are stored, in microseconds
)

OUTAGE_PERIODS = sa.Table(
    "outage_periods",  # group states while the cluster recorded no events (hasys/manager/outages/tracker.py)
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
    sa.Column("body", sa.LargeBinary, nullable=False),  # array of floats (hasys/manager/history/node_metrics.py)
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
    sa.Column("event", sa.BigInteger, primary_key=True, autoincrement=False),  # ID in the table "events"
    sa.Column("person", sa.Text, nullable=False),
    sa.Column("time", sa.Double, nullable=False),
    sa.Column("word", sa.Text, nullable=False),
    sa.Column("name", sa.Text, nullable=False),  # the event's name in its cluster
)

GROUP_ACKNOWLEDGEMENTS = sa.Table(
    "standing",  # groups whose current problem is acknowledged
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("group", sa.Text, primary_key=True),
    sa.Column("event", sa.BigInteger, nullable=False),
    sa.Column("level", sa.SmallInteger, nullable=False),  # the highest problem level that is covered
)

# ---------------------------------------------------------------- notifications; a body is a manager.proto message
CONTACTS = sa.Table(
    "contacts",
    METADATA,
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("body", sa.LargeBinary, nullable=False),  # Contact without its secrets
    sa.Column("secrets", sa.Text, nullable=False),  # encrypted with the key in the data directory
    sa.Column("alive", sa.Text, nullable=False, default=""),  # date of the last daily report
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
    "followed",  # the last event of each cluster that was aggregated into an incident
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("event", sa.BigInteger, nullable=False),
    sa.Column("time", sa.Double, nullable=False),  # time of the latest event, on the cluster's clock
)

OPEN_INCIDENTS = sa.Table(
    "gatherings",  # incidents that have not been sent yet, and problems that are still open
    METADATA,
    sa.Column("cluster", sa.Text, primary_key=True),
    sa.Column("subject", sa.Text, primary_key=True),
    sa.Column("incident", sa.LargeBinary, nullable=False),
    sa.Column("state", sa.Text, nullable=False),
)

DELIVERIES = sa.Table(
    "deliveries",
    METADATA,
    sa.Column("id", sa.Text, primary_key=True),  # sorts by creation time
    sa.Column("contact", sa.Text, nullable=False),
    sa.Column("state", sa.Text, nullable=False, index=True),
    sa.Column("body", sa.LargeBinary, nullable=False),  # Delivery
    sa.Column("incident", sa.LargeBinary, nullable=False),
    sa.Column("tried", sa.Double),  # time of the first failed attempt
    sa.Column("hushed", sa.Boolean, nullable=False),  # a silence has delayed the delivery
)
