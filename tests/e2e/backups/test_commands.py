"""``hasys data backup`` and ``hasys data backups`` in a running cluster."""

import json
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from hasys.util.backup_secrets import list_sets
from tests.proofs import proves
from tests.support.backups.repositories import PASSPHRASE, create_repository, plain_restic
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import PATH, directory_workload
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(280)]


def data(cluster: Cluster, *arguments: object) -> str:
    print(output := cluster.hasys("data", *map(str, arguments), timeout=150))
    return output


def secret_sets(cluster: Cluster, node: str, repository: Path) -> list[str]:
    return list_sets(cluster.folder / node / "node.yaml", str(repository))


@proves("K10")
def test_one_command_sets_up_backups_that_plain_restic_reads() -> None:
    with directory_workload() as workload:
        cluster, files = workload.cluster, workload.cluster.lab.record.data
        repository, file = create_repository(files / "repository"), files / "passphrase"
        file.write_text(f"{PASSPHRASE}\r\n", "utf-16")
        workload.machine(workload.wait_in_sync()).run("sh", "-c", f"echo paid >{PATH}/invoice")

        data(cluster, "backup", "shop", "--repository", f"{repository}/", "--passphrase-file", file, "--every", "0s")

        assert plain_restic(repository, "dump", "latest", f"{PATH}/invoice") == "paid\n"
        listing = json.loads(data(cluster, "backups", "shop", PATH, "-o", "json"))
        assert (f"{PATH}/invoice", 5) in [(item["path"], item["size"]) for item in listing["files"]]
        assert secret_sets(cluster, "n1", repository) == secret_sets(cluster, "n2", repository) != []
        assert PASSPHRASE not in cluster.hasys("config", "get", "operations", "-o", "json")
        data(cluster, "backup", "shop", "--disable", "--yes")
        assert "backup" not in cluster.group("shop")


@pytest.mark.deep
def test_a_lone_survivor_is_set_up_and_its_peer_fetches_the_passphrase() -> None:
    with directory_workload("safe") as workload:
        cluster, active = workload.cluster, workload.wait_in_sync()
        (peer,), repository = set(cluster.nodes) - {active}, cluster.lab.record.data / "repository"
        (link := cluster.lab.record.data / "link").symlink_to(PATH)
        for path, code in ((link / "backups", "inside_data"), ("/run/backups", "not_shared")):
            with pytest.raises(CommandFailed, match=pattern(f"data_backup.{code}")):
                data(cluster, "backup", "shop", "--repository", path)
        workload.machine(active).run("test", "!", "-e", "/run/backups")

        workload.machine(peer).power_off()
        with pytest.raises(CommandFailed, match=pattern("cli_data.needs_majority")):
            data(cluster, "backup", "shop", "--repository", repository)
        workload.machine(active).run(*cluster.command("recover", "--yes"), timeout=120)
        output = data(cluster, "backup", "shop", "--repository", repository, "--keep", "90d")
        (name,) = secret_sets(cluster, active, repository)
        assert (cluster.folder / active / "backup-secrets" / name / "passphrase").read_text().strip() not in output

        cluster.lab.power_on(peer)
        until(lambda: secret_sets(cluster, peer, repository) == [name], 90, "the peer to fetch the passphrase")
        active = workload.wait_in_sync(90)
        data(cluster, "backup", "shop", "--every", "0s")
        (settings,) = json.loads(data(cluster, "backups", "-o", "json"))["groups"]
        assert (settings["every"], settings["keep"]) == ("0s", "2160h")

        data(cluster, "backup", "shop", "--disable", "--yes")
        assert has_message(data(cluster, "backups"), "data_backup.not_set_up")
        assert "shop" in data(cluster, "backups", "--repository", repository)
        data(cluster, "backup", "shop", "--repository", repository)
        assert secret_sets(cluster, active, repository) == [name]

        workload.machine(next(node for node in cluster.nodes if node != active)).power_off()
        output = workload.machine(active).run(*cluster.command("data", "backup", "shop"), timeout=120)
        listing = cluster.on_node(active, "data", "backups", "shop", "-o", "json")
        assert json.loads(listing.stdout)["backups"][-1]["id"][:8] in output
