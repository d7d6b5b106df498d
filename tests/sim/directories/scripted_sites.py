"""Script a history of two sites step by step."""

from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.sites import REMOTE_NODE, TwoSiteWorld


class ScriptedTwoSiteWorld(ScriptedWorld, TwoSiteWorld):
    """Two nodes at the primary site and a remote replica that has a consistent state with one file."""

    def __init__(self) -> None:
        super().__init__()
        self.create("f")
        self.write("f", "first")
        self.wait_for_remote("first")
        deadline = self.clock.now + 30
        while not self.was_consistent:  # The file can arrive with the first sync, before any batch.
            assert self.clock.now < deadline
            self.run(0.5)

    def wait_for_remote(self, text: str) -> None:
        """Run until the remote replica has ``text`` in the file."""
        deadline = self.clock.now + 30
        while self.clock.now < deadline and self.read_text("f", REMOTE_NODE) != text:
            self.run(0.5)
        assert self.read_text("f", REMOTE_NODE) == text, "\n".join(self.log[-20:])

    def cut_off(self, *names: str, seconds: float = 0.0) -> None:
        """Cut the named nodes off from the remote site."""
        for name in names:
            pair = frozenset((name, REMOTE_NODE))
            self.partitions.add(pair)
            for endpoint in self.endpoints:
                if endpoint.pair == pair and endpoint.open:
                    endpoint.fail_after(0)
                    endpoint.peer.fail_after(0)
