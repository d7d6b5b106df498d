"""Read the settings that ``hasys manager protect`` has stored on this node."""

from contextlib import suppress
from pathlib import Path

from hasys.config.state import records
from hasys.model import mount_table
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import DATA_DIRECTORY, SETTINGS_FILE, ManagerProtection
from hasys.util import dataclass_json


def load_protection() -> ManagerProtection | None:
    """Return the settings, or None if this machine's manager is not protected. Raises ``Refused``."""
    with suppress(OSError):
        parse = dataclass_json.parser(ManagerProtection)
        return records.read_or_refuse(Path(SETTINGS_FILE), parse, records.IfRemoved.REFUSE)
    return None


def check_active_node() -> None:
    """Raise ``Refused`` if the manager is protected and does not run here. A write would then modify a replica."""
    if (protection := load_protection()) is None:
        return
    mounts = mount_table.parse_mountinfo(Path(mount_table.MOUNTINFO_PATH).read_text("utf-8", "replace"))
    mount = mount_table.mount_at(mounts, DATA_DIRECTORY)
    if mount is None or mount.type != "fuse.hasys":
        raise Refused(
            msg(
                "manager_protection.not_active",
                t"the web manager does not run on this node; run this command on the Active that 'hasys status "
                t"{protection.group}' shows",
            )
        )
