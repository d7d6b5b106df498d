"""A fake guard that records what it receives."""


class RecordingGuard:
    def __init__(self) -> None:
        self.updates: list[tuple[int, bool]] = []

    async def set_serving(self, group: str, epoch: int, ready: bool) -> None:
        assert group == "web@n1"
        self.updates.append((epoch, ready))
