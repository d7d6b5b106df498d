"""Notifications about cluster events through mail, SMS, chat and monitoring systems.

- ``hasys/manager/telling/incidents.py`` aggregates events into incidents.
- ``hasys/manager/telling/rules.py`` applies the rules and silences that select the recipients and the time.
- ``hasys/manager/telling/wording.py`` formats the messages.
- :mod:`hasys.manager.telling.ways` delivers them.
- ``hasys/manager/telling/book.py`` holds the state and persists it in the database.
- ``hasys/manager/telling/teller.py`` is the loop that drives all of this.
"""
