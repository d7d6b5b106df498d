"""Suggestions for users who type a command of kubectl, pcs, crm, patronictl or systemctl that hasys does not have."""

from hasys.model.coded_messages import msg

_APPLY_HINT = msg("command_hint.apply", "use 'hasys apply -f FILE'")
_MOVE_HINT = msg("command_hint.move", "use 'hasys switchover GROUP [NODE]'")
_DRAIN_HINT = msg(
    "command_hint.drain",
    "use 'hasys maintenance on NODE --evacuate', and 'hasys maintenance off NODE --evacuate' afterwards",
)
_START_STOP_HINT = msg(
    "command_hint.start_stop",
    "use 'hasys stop GROUP' and 'hasys start GROUP'",
)
COMMAND_SUGGESTIONS = {
    "create": msg(
        "command_hint.create",
        "use 'hasys protect UNIT' to protect a service, or 'hasys apply -f FILE' for a manifest",
    ),
    "replace": msg(
        "command_hint.replace", "use 'hasys node replace' for a server, or 'hasys apply -f FILE' for an object"
    ),
    "patch": msg("command_hint.patch", "use 'hasys cluster patch' for the servers, or 'hasys config' for a setting"),
    "set": _APPLY_HINT,
    "explain": msg(
        "command_hint.explain",
        "'hasys config get KIND/NAME -o yaml' shows the fields in use, and 'hasys help reference/manifests' lists "
        "all fields",
    ),
    "reinit": msg("command_hint.reinit", "use 'hasys data rebuild GROUP NODE'"),
    **dict.fromkeys(("move", "migrate", "relocate", "failback", "takeover"), _MOVE_HINT),
    **dict.fromkeys(("cordon", "standby"), _DRAIN_HINT),
    **dict.fromkeys(
        ("uncordon", "unstandby", "online"), msg("command_hint.undrain", "use 'hasys maintenance off NODE --evacuate'")
    ),
    **dict.fromkeys(("cleanup", "refresh", "reset-failed"), msg("command_hint.retry", "use 'hasys start GROUP'")),
    **dict.fromkeys(("enable", "disable"), _START_STOP_HINT),
    **dict.fromkeys(
        ("list", "ls", "show", "resource", "resources", "cat"),
        msg("command_hint.list", "use 'hasys config get KIND' or 'hasys status'"),
    ),
    **dict.fromkeys(
        ("log", "journal"),
        msg(
            "command_hint.logs", "use 'hasys node logs NODE', or 'hasys describe app/NAME' for the output of a program"
        ),
    ),
    **dict.fromkeys(("exec", "ssh"), msg("command_hint.run", "use 'hasys node exec NODE -- COMMAND'")),
    **dict.fromkeys(("mon", "monitor", "watch"), msg("command_hint.watch", "use 'hasys status -w' or 'hasys top'")),
    **dict.fromkeys(
        ("cluster-info", "info", "quorum"),
        msg("command_hint.cluster", "use 'hasys status' and 'hasys node list'"),
    ),
    **dict.fromkeys(
        ("stonith", "fence"),
        msg(
            "command_hint.fence",
            "use 'hasys config get fencings'; 'hasys fence-confirm NODE' confirms that a node is powered off",
        ),
    ),
}
"""Maps a command name of another tool to advice on the hasys equivalent."""
