"""Runs the ``hasys`` command on the managed host and parses its JSON output."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ansible.module_utils.basic import AnsibleModule

CONTEXT = {"type": "path"}
"""The argument spec for the path of a cluster's client settings."""


class Hasys:
    """The ``hasys`` command on the managed host. If the command fails, the module fails with the same message."""

    def __init__(self, module: AnsibleModule) -> None:
        self._module = module
        self.path: str | None = module.get_bin_path("hasys")
        """None if hasys is not installed. Only check mode allows that, because it skips the installation."""
        if self.path is None and not module.check_mode:
            module.fail_json(msg="hasys is not installed on this host; install it with the role hasys.cluster.member")

    @property
    def is_cluster_missing(self) -> bool:
        """Whether there is no cluster because check mode skipped the tasks that would have created it."""
        if self.path is None or not self._module.check_mode:
            return self.path is None
        if context := self._module.params.get("context"):
            return not os.path.exists(context)
        settings = os.environ.get("HASYS_CONTEXT") or os.path.expanduser("~/.config/hasys/client.yaml")
        return not os.path.exists(settings) and not self.run_json("node", "here")["members"]

    def run_json(self, *args: str, stdin: str = "") -> dict[str, Any]:
        """Run a command and return its parsed JSON output."""
        result: dict[str, Any] = json.loads(self.run(*args, "-o", "json", stdin=stdin))
        return result

    def run(self, *args: str, stdin: str = "") -> str:
        """Run a command and return its output. Fail the module if the command fails."""
        status, output, error = self.try_run(*args, stdin=stdin)
        if status:
            self._module.fail_json(msg=error, rc=status)
        return output

    def try_run(self, *args: str, stdin: str = "") -> tuple[int, str, str]:
        """Run a command and return its exit status, its output and its error message."""
        context = self._module.params.get("context")
        command = [str(self.path), *(["--context", context] if context else []), *args]
        # Without input, the command would inherit the terminal of Ansible's SSH session and hang at a prompt.
        data = stdin or "\n"
        status, output, stderr = self._module.run_command(command, data=data, environ_update={"HASYS_LANG": "en"})
        return status, output, stderr.strip().replace("hasys: ", "", 1)

    def find_local_member(self, cluster: str) -> dict[str, Any] | None:
        """Return this host's member of the given cluster, or None."""
        members = self.run_json("node", "here")["members"]
        return next((member for member in members if member["cluster"] == cluster), None)
