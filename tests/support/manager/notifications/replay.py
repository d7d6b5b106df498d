"""Replay the recording of a real cluster through a manager's alerts and history, in virtual time."""

import gzip
import json
import math
from collections import deque
from pathlib import Path
from typing import Any

from google.protobuf.json_format import ParseDict

from hasys.manager.database import Database
from hasys.manager.history.event_store import EventStore
from hasys.manager.history.recorder import EventRecorder
from hasys.manager.history.retention_period_setting import RetentionPolicy
from hasys.manager.outages.outage_store import OutageLog
from hasys.manager.v1 import manager_pb2 as pb
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.notifications.harness import NotificationHarness, mail_contact

RECORDINGS = Path(__file__).parents[3] / "data" / "incidents"


class Replay(NotificationHarness):
    """A manager whose contact ``kim`` has the default rule. ``advance`` keeps the cluster in its last state."""

    def __init__(self, database: Database, directory: Path) -> None:
        super().__init__(database, directory)
        self.events = EventStore(database)
        self.outages = OutageLog(database, self.clusters)
        self.arrivals: dict[str, float] = {}
        """When the first event of each reason arrived."""
        self._records: deque[dict[str, Any]] = deque()

    async def start(self) -> None:
        await super().start()
        self.dispatcher.history = EventRecorder(self.events, RetentionPolicy(self.database), (), lambda: self.now)

    async def load(self, name: str) -> None:
        text = gzip.decompress((RECORDINGS / f"{name}.jsonl.gz").read_bytes())
        self._records.extend(map(json.loads, text.splitlines()))
        self.now = self.monotonic = self.began = self._records[0]["at"]
        await self.start()
        self.store.put_contact(mail_contact())
        self.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))

    async def play(self, until: float = math.inf, without: str = "") -> None:
        """Replay up to a second of the recording. The events with the reason ``without`` are left out."""
        while self._records and self.now < self.began + until:
            self.now = self.monotonic = self.now + 1
            while self._records and self._records[0]["at"] <= self.now:
                record = self._records.popleft()
                if "status" in record:
                    self._observe(ParseDict(record["status"], api.StatusResponse()), record["at"])
                    continue
                events = [ParseDict(item, objects.Event()) for item in record["events"] if item["reason"] != without]
                self.arrivals = {event.reason: self.now for event in events} | self.arrivals
                await self.publish(*events)
                await self.events.add(self.cluster.id, events)
            self.cluster.outages.tick(self.now)
            await self.dispatcher.run_once()
            await self.dispatcher.wait_idle()

    async def miss(self, until: float) -> None:
        """Stop the manager up to a second of the recording. It receives the events of that time when it is back."""
        await self.outages.save()
        self.now = self.monotonic = self.began + until
        self._records = deque(item for item in self._records if "events" in item or item["at"] > self.now)
        await self.start()
        self.outages.restore_tracker(self.cluster)

    def _observe(self, status: api.StatusResponse, now: float) -> None:
        if not self.cluster.outages.is_status_outdated(status, now):
            self.cluster.status = status
        self.cluster.deliver(status, now)
