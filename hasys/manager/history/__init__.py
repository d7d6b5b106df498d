"""The event history, which the manager retains for longer than the clusters do.

- ``hasys/manager/history/recorder.py`` copies the events of the clusters into the database.
- ``hasys/manager/history/event_store.py`` stores and searches the events.
- ``hasys/manager/history/search_query_parser.py`` parses search queries.
- ``hasys/manager/history/failover_timelines.py`` and ``hasys/manager/history/availability_calculation.py`` derive moves
  and downtime from the events.
- ``hasys/manager/history/export.py`` exports events as files.
"""
