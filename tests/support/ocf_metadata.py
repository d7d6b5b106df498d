"""An OCF agent that has only metadata, for the tests of what hasys does with it."""

from pathlib import Path

AGENT = "ocf:test:Cache"
SCRIPT = """#!/bin/sh
{ echo "$*"; env | grep ^OCF_RESKEY_; } >>"$0.calls"
cat <<END
<resource-agent name="Cache"><version>1.1</version>
<shortdesc lang="en">Runs a cache</shortdesc><longdesc lang="en">The cache keeps data in memory.</longdesc>
<parameters>
<parameter name="port"><shortdesc>TCP port: "any" # is 0</shortdesc><content type="integer" default="6000"/></parameter>
<parameter name="directory" required="1"><shortdesc>Data directory</shortdesc><content type="string"/></parameter>
<parameter name="mode"><content type="select"><option value="lru"/><option value="lfu"/></content></parameter>
<parameter name="password"><content type="string"/></parameter>
<parameter name="size"><deprecated/><content type="integer"/></parameter>
</parameters>
<actions><action name="start" timeout="90s"/><action name="monitor" timeout="20" interval="10s"/></actions>
</resource-agent>
END
"""


def install_agent(root: Path, script: str = SCRIPT) -> Path:
    """Install :data:`AGENT` below an OCF root, and return its path. It logs its calls to that path plus ``.calls``."""
    path = root / "resource.d/test/Cache"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(script)
    path.chmod(0o755)
    return path
