"""The tables that give each command its module, its summary and its section in the help."""

from hasys.cli.lazy_group import ADVANCED, PROCESSES, LazyCommand
from hasys.model.coded_messages import msg

_START = msg("help_section.start", "Set up")
_INSPECT = msg("help_section.inspect", "Inspect")
_OPERATE = msg("help_section.operate", "Operate")
_CONFIGURE = msg("help_section.configure", "Configure")
_MANAGE = msg("help_section.manage", "Manage")
_COMMANDS = msg("help_section.commands", "Commands")
_SETTINGS = msg("help_section.settings", "Settings")
_OBJECTS = msg("help_section.objects", "Objects and manifests")
_MEMBERS = msg("help_section.members", "Members of the cluster")
_LOCAL = msg("help_section.local", "This machine")
_BACKUPS = msg("help_section.backups", "Backups")
_REPLICAS = msg("help_section.replicas", "Replication")


def _command(location: str, section: str, summary: str) -> LazyCommand:
    """``location`` is ``module:attribute``. Only the module of a feature is given with its full name."""
    module, _, attribute = location.partition(":")
    module = module if module.startswith("hasys.") else f"hasys.cli.commands.{module}"
    return LazyCommand(module, attribute, summary, section)


DOCTOR_COMMANDS = {
    "diff": _command("diff:diff", _COMMANDS, msg("help_summary.diff", "Show how the Standby differs from the Active.")),
    "what-if": _command(
        "what_if:what_if", _COMMANDS, msg("help_summary.what_if", "Predict what would happen if a node failed now.")
    ),
    "drill": _command(
        "hasys.features.drills.commands:drill",
        _COMMANDS,
        msg("help_summary.drill", "Test whether a group would start on another node."),
    ),
    "networks": _command(
        "networks:networks",
        _COMMANDS,
        msg("help_summary.networks", "Show which networks carry heartbeats between the nodes."),
    ),
    "monitor": _command(
        "try_monitor:try_", _COMMANDS, msg("help_summary.try", "Run a monitor once and show the result.")
    ),
    "support": _command(
        "support:support", _COMMANDS, msg("help_summary.support", "Write a diagnostic archive for support.")
    ),
}
CONFIG_COMMANDS = {
    "show": _command(
        "config.settings:show",
        _SETTINGS,
        msg("help_summary.config_show", "Show the settings of a group, a node or the cluster."),
    ),
    "set": _command(
        "config.settings:set_", _SETTINGS, msg("help_summary.config_set", "Change a setting, such as the virtual IP.")
    ),
    "unset": _command(
        "config.settings:unset", _SETTINGS, msg("help_summary.config_unset", "Return a setting to its default.")
    ),
    "get": _command("get:get", _OBJECTS, msg("help_summary.get", "List objects, or print one.")),
    "edit": _command("edit:edit", _OBJECTS, msg("help_summary.edit", "Change an object in a text editor.")),
    "delete": _command("apply:delete", _OBJECTS, msg("help_summary.delete", "Delete objects.")),
    "import": _command(
        "hasys.features.migration.commands.import_config:import_",
        _OBJECTS,
        msg("help_summary.import", "Convert another product's configuration to manifests."),
    ),
}
NODE_COMMANDS = {
    "list": _command("member:list_", _MEMBERS, msg("help_summary.node_list", "List the members and their roles.")),
    "add": _command("member:add", _MEMBERS, msg("help_summary.node_add", "Add a server or a witness.")),
    "include": _command(
        "member:include", _MEMBERS, msg("help_summary.node_include", "Let existing groups run on a new node.")
    ),
    "replace": _command(
        "member:replace", _MEMBERS, msg("help_summary.node_replace", "Replace a dead or old server with a new one.")
    ),
    "remove": _command("member:remove", _MEMBERS, msg("help_summary.node_remove", "Remove a member from the cluster.")),
    "invite": _command(
        "invite:invite",
        _MEMBERS,
        msg("help_summary.invite", "Issue a new join token for a member that has not joined."),
    ),
    "logs": _command("logs:logs", _MEMBERS, msg("help_summary.logs", "Print the log of hasys's processes on a node.")),
    "exec": _command(
        "run_command:run_command",
        _MEMBERS,
        msg("help_summary.run", "Run a command on a node and record it in the history."),
    ),
    "here": _command("member:here", _LOCAL, msg("help_summary.node_here", "Show which member this machine is.")),
    "upgrade": _command(
        "renew:upgrade",
        _LOCAL,
        msg("help_summary.upgrade", "Switch to a version of hasys that you have already installed."),
    ),
    "leave": _command("leave:leave", _LOCAL, msg("help_summary.leave", "Remove this machine from its cluster.")),
    "uninstall": _command(
        "uninstall:uninstall", _LOCAL, msg("help_summary.uninstall", "Stop this machine's node and remove its units.")
    ),
    "inventory": _command(
        "processes:node_inventory",
        ADVANCED,
        msg("help_summary.node_inventory", "List a node's networks, disks, services and users."),
    ),
    "restart-process": _command(
        "processes:node_restart_process",
        ADVANCED,
        msg("help_summary.node_restart_process", "Restart one of hasys's own processes."),
    ),
    "run": _command("processes:node_run", PROCESSES, msg("help_summary.node_run", "Run a node in the foreground.")),
}
CLUSTER_COMMANDS = {
    "patch": _command(
        "rolling:rolling", _COMMANDS, msg("help_summary.rolling", "Patch and reboot all members, one at a time.")
    ),
    "policy": _command(
        "policy:policy", _COMMANDS, msg("help_summary.policy", "Show and change the policy of a two-node cluster.")
    ),
    "site": _command(
        "site:site", _COMMANDS, msg("help_summary.site", "Move the cluster between sites, or recover from a site loss.")
    ),
    "cert": _command("cert:cert", _COMMANDS, msg("help_summary.cert", "Show, renew and issue certificates.")),
    "backup": _command(
        "backup:backup",
        _COMMANDS,
        msg("help_summary.backup", "Save the configuration and keys, but no service data, to a file."),
    ),
    "restore": _command(
        "restore:restore",
        _COMMANDS,
        msg("help_summary.restore", "Restore the configuration and keys from such a file."),
    ),
}
DATA_COMMANDS = {
    "backup": _command(
        "hasys.features.backups.commands.backup:backup",
        _BACKUPS,
        msg("help_summary.data_backup", "Set up scheduled backups of a group, or take one now."),
    ),
    "backups": _command(
        "hasys.features.backups.commands.backups:backups",
        _BACKUPS,
        msg("help_summary.data_backups", "List the backups, or the files in one."),
    ),
    "restore": _command(
        "hasys.features.backups.commands.restore:restore",
        _BACKUPS,
        msg("help_summary.data_restore", "Restore a group or single files from a backup."),
    ),
    "status": _command(
        "replica_status:status", _REPLICAS, msg("help_summary.data_status", "Show whether each replica is in sync.")
    ),
    "verify": _command(
        "replica_status:verify", _REPLICAS, msg("help_summary.data_verify", "Compare the content of the replicas.")
    ),
    "rebuild": _command(
        "replica:rebuild",
        _REPLICAS,
        msg("help_summary.replica", "Rebuild a broken replica of a database or a directory."),
    ),
    "downgrade": _command(
        "downgrade:downgrade",
        _REPLICAS,
        msg("help_summary.data_downgrade", "Let older packages start on data that was upgraded."),
    ),
    "quarantine": _command(
        "quarantine:quarantine", _REPLICAS, msg("help_summary.quarantine", "List, export or delete quarantined data.")
    ),
    "volume": _command(
        "volume.commands:volume",
        _REPLICAS,
        msg("help_summary.volume", "Create, grow, repair and remove replicated volumes."),
    ),
}

PROTECT_FORMS = {
    "--module": ("hasys.cli.commands.module.commands", "install"),
    "--from": ("hasys.features.migration.commands.adopt", "adopt"),
}
"""The flags of ``hasys protect`` that select another command."""

COMMANDS = {
    "demo": _command(
        "version_completion_demo:demo",
        _START,
        msg("help_summary.demo", "Run a demo cluster on this machine and watch a failover."),
    ),
    "init": _command("init:init", _START, msg("help_summary.init", "Create a cluster (run on its first machine).")),
    "join": _command(
        "join:join", _START, msg("help_summary.join", "Join this machine to a cluster with a join token.")
    ),
    "protect": _command(
        "hasys.features.protect.commands.protect:protect",
        _START,
        msg("help_summary.protect", "Make a running application highly available, as a group."),
    ),
    "unprotect": _command(
        "hasys.features.protect.commands.unprotect:unprotect",
        _START,
        msg("help_summary.unprotect", "Delete a group and return its service to systemd."),
    ),
    "status": _command(
        "status:status",
        _INSPECT,
        msg("help_summary.status", "Show the state of the cluster, its nodes and its groups."),
    ),
    "events": _command("events:events", _INSPECT, msg("help_summary.events", "List events and their causes.")),
    "doctor": _command(
        "groups:doctor", _INSPECT, msg("help_summary.doctor", "Check this machine, or whether a group would fail over.")
    ),
    "start": _command(
        "operations:start", _OPERATE, msg("help_summary.start", "Start a group that is stopped or has failed.")
    ),
    "stop": _command("operations:stop", _OPERATE, msg("help_summary.stop", "Stop a group until 'hasys start' is run.")),
    "restart": _command(
        "restart:restart", _OPERATE, msg("help_summary.restart", "Restart a group or one of its programs.")
    ),
    "switchover": _command(
        "operations:switchover", _OPERATE, msg("help_summary.switchover", "Move a group gracefully to another node.")
    ),
    "maintenance": _command(
        "maintenance:maintenance",
        _OPERATE,
        msg("help_summary.maintenance", "Keep hasys from interfering while you work on a group or node."),
    ),
    "recover": _command(
        "recover.command:recover",
        _OPERATE,
        msg("help_summary.recover", "Find out why a service is down, and bring it back."),
    ),
    "config": _command(
        "groups:config",
        _CONFIGURE,
        msg("help_summary.config", "Show and change settings, such as the address of a group."),
    ),
    "apply": _command("apply:apply", _CONFIGURE, msg("help_summary.apply", "Create or update objects from manifests.")),
    "node": _command(
        "processes:node", _MANAGE, msg("help_summary.node", "Add, replace and remove servers, or leave the cluster.")
    ),
    "cluster": _command(
        "groups:cluster",
        _MANAGE,
        msg("help_summary.cluster", "Patch all servers; manage the policy, sites and certificates."),
    ),
    "data": _command(
        "groups:data", _MANAGE, msg("help_summary.data", "Back up and restore data, and check its replication.")
    ),
    "postgresql": _command(
        "postgresql:postgresql",
        _MANAGE,
        msg("help_summary.postgresql", "Inspect and operate replicated PostgreSQL databases."),
    ),
    "manager": _command(
        "hasys.manager.commands.manager:manager",
        _MANAGE,
        msg("help_summary.manager", "Set up the web manager, which also sends the alerts."),
    ),
    "help": _command("help:help_", _MANAGE, msg("help_summary.help", "Explain a command, or search the manual.")),
    "describe": _command(
        "get:describe",
        ADVANCED,
        msg("help_summary.describe", "Show objects in detail, with their status and latest events."),
    ),
    "top": LazyCommand(
        "hasys.cli.top.command",
        "top",
        msg("help_summary.top", "Show a live full-screen view, with operator actions."),
        ADVANCED,
    ),
    "menu": LazyCommand(
        "hasys.cli.menu.command",
        "menu",
        msg("help_summary.menu", "Start, stop and repair from a numbered console menu."),
        ADVANCED,
    ),
    "check": _command(
        "check:check", ADVANCED, msg("help_summary.check", "Check the cluster as a Nagios, Icinga or Zabbix plugin.")
    ),
    "module": _command(
        "module.commands:module", ADVANCED, msg("help_summary.module", "List, upgrade and write modules.")
    ),
    "new": _command(
        "new:new", ADVANCED, msg("help_summary.new", "Write a manifest for PostgreSQL, MariaDB or a directory.")
    ),
    "ocf": _command("ocf:ocf", ADVANCED, msg("help_summary.ocf", "List and describe OCF resource agents.")),
    "failover": _command(
        "operations:failover",
        ADVANCED,
        msg("help_summary.failover", "Force a group to another node, skipping preconditions."),
    ),
    "resolve": _command(
        "operations:resolve", ADVANCED, msg("help_summary.resolve", "Choose which node is Active after a partition.")
    ),
    "fence-confirm": _command(
        "operations:fence_confirm", ADVANCED, msg("help_summary.fence_confirm", "Confirm that a node is powered off.")
    ),
    "retry": _command(
        "operations:retry", ADVANCED, msg("help_summary.retry", "Retry the failed resources of a group.")
    ),
    "cancel": _command(
        "operations:cancel", ADVANCED, msg("help_summary.cancel", "Cancel a scheduled switchover or a farm restart.")
    ),
    "witness": _command(
        "processes:witness",
        ADVANCED,
        msg("help_summary.witness", "Run a witness, or manage the clusters of a shared witness."),
    ),
    "install": _command(
        "install:install",
        ADVANCED,
        msg("help_summary.install", "Print, install or remove the systemd units of a node."),
    ),
    "renew": _command(
        "renew:renew",
        ADVANCED,
        msg("help_summary.renew", "Restart hasys's processes on this machine after an upgrade."),
    ),
    "directory": _command(
        "directory:directory",
        ADVANCED,
        msg("help_summary.directory", "Restore a replicated directory's SELinux labels."),
    ),
    "completion": _command(
        "version_completion_demo:completion",
        ADVANCED,
        msg("help_summary.completion", "Print a completion script for bash, zsh or fish."),
    ),
    "version": _command(
        "version_completion_demo:version",
        ADVANCED,
        msg("help_summary.version", "Print the versions of hasys and the software it runs on."),
    ),
    "store": _command(
        "processes:store", PROCESSES, msg("help_summary.store", "Run only the store process (for systemd), or hold it.")
    ),
    "agent": _command(
        "processes:agent", PROCESSES, msg("help_summary.agent", "Run only the agent process (for systemd).")
    ),
    "guard": _command(
        "processes:guard", PROCESSES, msg("help_summary.guard", "Run only the guard process (for systemd).")
    ),
    "health": _command(
        "processes:health",
        PROCESSES,
        msg("help_summary.health", "Run the health endpoint for external load balancers."),
    ),
    "telemetry": _command(
        "processes:telemetry", PROCESSES, msg("help_summary.telemetry", "Run the exporter of metrics and traces.")
    ),
    "command-files": _command(
        "command_files:command_files",
        PROCESSES,
        msg("help_summary.command_files", "Watch a directory for command files and execute them."),
    ),
}
"""All top-level commands, in the order of the help."""

SUBCOMMANDS = {
    "doctor": DOCTOR_COMMANDS,
    "config": CONFIG_COMMANDS,
    "node": NODE_COMMANDS,
    "cluster": CLUSTER_COMMANDS,
    "data": DATA_COMMANDS,
}
