"""The event history, which the manager retains for longer than the clusters do.

- ``hasys/manager/past/recorder.py`` copies the events of the clusters into the database.
- ``hasys/manager/past/events.py`` stores and searches the events.
- ``hasys/manager/past/asked.py`` parses search queries.
- ``hasys/manager/past/moves.py`` and ``hasys/manager/past/interruptions.py`` derive moves and downtime from the events.
- ``hasys/manager/past/sheets.py`` exports events as files.
"""
