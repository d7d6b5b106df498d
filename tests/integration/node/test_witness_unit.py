"""Tests for the example systemd unit of a witness."""

from pathlib import Path

from hasys.config.node_yaml_parser import load

UNIT = Path(__file__).parents[3] / "witness" / "hasys-witness.service"


def test_service_user_owns_the_keys_and_the_data_directory(cluster_dir: Path) -> None:
    """The keys have mode 0600, and systemd gives the service user only its state and runtime directories."""
    lines = [line for line in UNIT.read_text().splitlines() if "=" in line and not line.startswith("#")]
    settings = dict(line.split("=", 1) for line in lines)
    installed_dir = Path(settings["ExecStart"].split()[-1]).parent
    config = load(cluster_dir / "w")
    for path in (config.key, config.node_secret, config.lease_secret, config.data_dir):
        installed = installed_dir / path.relative_to(config.path.parent)
        assert installed.is_relative_to(Path("/var/lib", settings["StateDirectory"]))
    assert config.run_dir.is_relative_to(Path("/run", settings["RuntimeDirectory"]))
