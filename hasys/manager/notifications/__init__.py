"""Notifications about cluster events through mail, SMS, chat and monitoring systems.

- ``hasys/manager/notifications/incidents.py`` aggregates events into incidents.
- ``hasys/manager/notifications/correlation.py`` relates the incidents of a cluster, and recognizes expected warnings.
- ``hasys/manager/notifications/rules.py`` applies the rules and silences that select the recipients and the time.
- ``hasys/manager/notifications/message_format.py`` formats the messages.
- :mod:`hasys.manager.notifications.channels` delivers them.
- ``hasys/manager/notifications/state.py`` holds the state and persists it in the database.
- ``hasys/manager/notifications/dispatcher.py`` is the loop that drives all of this.
"""
