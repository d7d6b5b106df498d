"""Suggestions for users who type a command of kubectl, pcs, crm or systemctl that hasys does not have."""

from __future__ import annotations

_APPLY_HINT = "use 'hasys apply -f FILE'"
_MOVE_HINT = "use 'hasys switchover GROUP [NODE]'"
_DRAIN_HINT = "use 'hasys drain NODE', and 'hasys undrain NODE' afterwards"
_START_STOP_HINT = "use 'hasys stop GROUP' and 'hasys start GROUP'; 'hasys retry GROUP' starts what failed"
COMMAND_SUGGESTIONS = {
    **dict.fromkeys(("create", "replace", "patch", "set", "config"), _APPLY_HINT),
    "explain": "'hasys get KIND/NAME -o yaml' shows the fields in use, 'hasys docs reference/manifests' all",
    "edit": "use 'hasys get KIND/NAME -o yaml > FILE', change it, and 'hasys apply -f FILE'",
    "diff": "use 'hasys apply -f FILE --dry-run'",
    **dict.fromkeys(("move", "migrate", "relocate", "failback", "takeover"), _MOVE_HINT),
    **dict.fromkeys(("cordon", "standby", "maintenance"), _DRAIN_HINT),
    **dict.fromkeys(("uncordon", "unstandby", "online"), "use 'hasys undrain NODE'"),
    **dict.fromkeys(("cleanup", "refresh", "reset-failed"), "use 'hasys retry GROUP'"),
    **dict.fromkeys(("enable", "disable"), _START_STOP_HINT),
    **dict.fromkeys(("list", "ls", "show", "resource", "resources", "cat"), "use 'hasys get KIND' or 'hasys status'"),
    **dict.fromkeys(("log", "journal"), "use 'hasys logs NODE'; of a program: 'hasys describe app/NAME'"),
    **dict.fromkeys(("exec", "ssh"), "use 'hasys run NODE -- COMMAND'"),
    **dict.fromkeys(("mon", "monitor", "watch"), "use 'hasys status -w' or 'hasys top'"),
    **dict.fromkeys(("cluster", "cluster-info", "info", "quorum"), "use 'hasys status' and 'hasys member list'"),
    **dict.fromkeys(
        ("stonith", "fence"), "use 'hasys get fencings'; 'hasys fence-confirm NODE' swears that one is off"
    ),
}
"""Maps a command name of another tool to advice on the hasys equivalent."""
