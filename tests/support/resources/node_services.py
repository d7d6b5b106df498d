"""Node services for tests that create drivers without running them."""

from typing import Any
from unittest.mock import Mock

from hasys.resources.kind_registration import NodeServices, ServiceKey


class FakeNodeServices(NodeServices):
    """Returns the same mock for every service. No group is a farm, and no address has a conflict."""

    def __init__(self) -> None:
        super().__init__()
        self._service = Mock(get_farm=lambda group: None, find_conflict=lambda address: "")

    def __getitem__(self, key: ServiceKey[Any]) -> Any:
        return self._service
