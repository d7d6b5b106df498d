"""Tests for ``hasys init``. The other components can load what it writes, and it writes nothing when it refuses."""

import ipaddress
import re
import ssl
import stat
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store

from hasys.config import Member
from hasys.config import node_yaml_parser as node_config
from hasys.lease.wire import derive_key, parse_secret
from hasys.model.errors import ConfigRefused
from hasys.model.timing import PROFILES, timing_settings
from hasys.node.certificates.pki import CertificateAuthority, common_name, organization, organizational_unit
from hasys.node.creation.cluster_directory import write_cluster_directories
from hasys.node.creation.init_validation import api_endpoints, parse_member, plan_cluster
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message, pattern

TWO_NODES = ["--node", "n1=10.0.0.1", "--node", "n2=10.0.0.2"]
TWO_NODES_AND_WITNESS = (
    "--node",
    "n1=10.77.0.1,10.78.0.1",
    "--node",
    "n2=10.77.0.2,10.78.0.2",
    "--witness",
    "w=10.77.0.3",
)


def test_every_member_directory_loads_as_node_config(cluster_dir: Path) -> None:
    for name, role in (("n1", "Voter"), ("n2", "Voter"), ("w", "Witness")):
        config = node_config.load(cluster_dir / name / "node.yaml")
        assert (config.name, config.me.role, config.cluster) == (name, role, "demo")
        assert [m.name for m in config.members] == ["n1", "n2", "w"]
        for file in (config.ca, config.certificate, config.key, config.node_secret):
            assert file.is_file()


def test_members_share_the_same_cluster_settings(cluster_dir: Path) -> None:
    configs = [node_config.load(cluster_dir / name) for name in ("n1", "n2", "w")]
    assert len({(c.cluster_id, c.members, c.profile) for c in configs}) == 1


@pytest.mark.parametrize("profile", PROFILES)
def test_profile_timings_are_written_explicitly(hasys: Run, tmp_path: Path, profile: str) -> None:
    """A later version with different profile defaults must read the same timings."""
    out = tmp_path / "c"
    assert (
        hasys("init", "--cluster", "c", *TWO_NODES_AND_WITNESS, "--profile", profile, "--save-to", out).exit_code == 0
    )
    assert node_config.load(out / "n1").timing == PROFILES[profile]
    written = yaml.safe_load((out / "n1" / "node.yaml").read_text())
    assert set(written["timing"]) == set(timing_settings(PROFILES[profile]))


def test_node_secrets_are_derived_from_shared_lease_secret(cluster_dir: Path) -> None:
    secrets = {(cluster_dir / name / "lease.secret").read_bytes() for name in ("n1", "n2", "w")}
    assert len(secrets) == 1
    secret = parse_secret(secrets.pop())
    for name in ("n1", "n2", "w"):
        assert parse_secret((cluster_dir / name / "node.secret").read_bytes()) == derive_key(secret, name)


def test_observer_gets_node_secret_but_not_lease_secret(hasys: Run, tmp_path: Path) -> None:
    out = tmp_path / "c"
    assert (
        hasys("init", "--cluster", "c", *TWO_NODES_AND_WITNESS, "--observer", "o=10.77.0.4", "--save-to", out).exit_code
        == 0
    )
    assert not (out / "o" / "lease.secret").exists()
    assert (out / "o" / "node.secret").exists()
    assert node_config.load(out / "o").me.role == "Observer"
    servers = yaml.safe_load((out / "client" / "client.yaml").read_text())["servers"]
    assert "10.77.0.4:7411" not in servers  # An observer has no store.


@proves("T55")
def test_keys_are_accessible_only_to_owner(cluster_dir: Path) -> None:
    secret_files = [p for p in cluster_dir.rglob("*") if p.suffix in (".key", ".secret")]
    assert len(secret_files) == 3 + 3 * 3
    for path in secret_files:
        assert stat.S_IMODE(path.stat().st_mode) == 0o600, path
    assert stat.S_IMODE((cluster_dir / "ca").stat().st_mode) == 0o700


def test_node_certificate_is_valid_as_client_and_as_server_for_its_addresses(hasys: Run, tmp_path: Path) -> None:
    out = tmp_path / "c"
    assert hasys("init", "--cluster", "c", *TWO_NODES_AND_WITNESS, "--save-to", out).exit_code == 0
    store = Store([_certificate(out / "ca" / "ca.crt")])
    leaf = _certificate(out / "n1" / "node.crt")
    names: list[x509.DNSName | x509.IPAddress] = [x509.DNSName("n1")]
    names += [x509.IPAddress(ipaddress.ip_address(a)) for a in ("10.77.0.1", "10.78.0.1")]
    for name in names:
        PolicyBuilder().store(store).build_server_verifier(name).verify(leaf, [])
    PolicyBuilder().store(store).build_client_verifier().verify(leaf, [])


def test_admin_certificate_is_valid_only_as_client(cluster_dir: Path) -> None:
    store = Store([_certificate(cluster_dir / "ca" / "ca.crt")])
    leaf = _certificate(cluster_dir / "client" / "client.crt")
    assert organizational_unit(leaf) == "admin"
    purposes = leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert [p.dotted_string for p in purposes] == ["1.3.6.1.5.5.7.3.2"]
    with pytest.raises(x509.verification.VerificationError):
        PolicyBuilder().store(store).build_server_verifier(x509.DNSName("admin")).verify(leaf, [])


def test_certificate_subject_contains_cluster_role_and_name(cluster_dir: Path) -> None:
    cluster_id = node_config.load(cluster_dir / "n1").cluster_id
    for file, role, name in (
        ("n1/node.crt", "node", "n1"),
        ("w/node.crt", "node", "w"),
        ("client/client.crt", "admin", "admin"),
    ):
        certificate = _certificate(cluster_dir / file)
        assert (organization(certificate), organizational_unit(certificate), common_name(certificate)) == (
            f"hasys:{cluster_id}",
            role,
            name,
        )


def test_tls_accepts_only_certificates_of_the_same_cluster(cluster_dir: Path, hasys: Run, tmp_path: Path) -> None:
    foreign = tmp_path / "foreign"
    assert hasys("init", "--cluster", "demo", "--node", "n1=127.0.0.1", "--save-to", foreign).exit_code == 0
    assert _handshake(cluster_dir / "n1", cluster_dir / "client")
    with pytest.raises(ssl.SSLError):
        _handshake(cluster_dir / "n1", foreign / "client")


def test_long_cluster_name_fits_in_ca_subject() -> None:
    assert common_name(CertificateAuthority.create("c" * 63, "x").issued.certificate).startswith("ccc")


def test_existing_files_are_not_overwritten(hasys: Run, cluster_dir: Path) -> None:
    before = {p: p.read_bytes() for p in cluster_dir.rglob("*") if p.is_file()}
    result = hasys("init", "--cluster", "demo", "--node", "n1=10.0.0.1", "--save-to", cluster_dir)
    assert result.exit_code == 1
    assert has_message(result.stderr, "init.directory_exists")
    assert {p: p.read_bytes() for p in cluster_dir.rglob("*") if p.is_file()} == before


def test_partial_failure_leaves_no_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def disk_full(*_: object) -> bytes:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("hasys.node.creation.cluster_directory.derive_key", disk_full)
    plan = plan_cluster("c", [Member("n1", "Voter", ("10.0.0.1",))], "default")
    with pytest.raises(OSError, match="No space left"):
        write_cluster_directories(plan, tmp_path / "out")
    assert list((tmp_path / "out").iterdir()) == []


def test_two_node_policy_is_printed_and_validated_on_load(hasys: Run, tmp_path: Path) -> None:
    out = tmp_path / "c"
    result = hasys("init", "--cluster", "c", "--node", "n1=10.0.0.1", "--node", "n2=10.0.0.2", "--save-to", out)
    assert result.exit_code == 0, result.output
    assert "policy safe" in result.stdout
    assert [node_config.load(out / n).policy for n in ("n1", "n2")] == ["safe", "safe"]
    file = out / "n1" / "node.yaml"
    file.write_text(file.read_text().replace("policy: safe", "policy: brave"))
    with pytest.raises(
        ConfigRefused,
        match="policy: " + pattern("node_config.invalid_choice", value="'brave'", advice=re.compile("use one of safe")),
    ):
        node_config.load(out / "n1")


def test_cluster_with_three_voters_has_no_policy(cluster_dir: Path) -> None:
    assert node_config.load(cluster_dir / "n1").policy == ""


@pytest.mark.parametrize(
    ("options", "code", "arguments"),
    [
        (["--node", "n1=10.0.0.1", "--witness", "w=10.0.0.2"], "init.single_node_with_witness", {}),
        (
            ["--node", "n1=10.0.0.1", "--node", "n2=10.0.0.2", "--observer", "o=10.0.0.3"],
            "init.observer_needs_witness",
            {},
        ),
        (["--node", "n1=10.0.0.1", "--node", "n2=10.0.0.2", "--policy", "arbiter"], "init.arbiter_required", {}),
        ([*TWO_NODES, "--router", "10.0.0.254"], "init.router_without_policy", {}),
        ([*TWO_NODES, "--policy", "gateway"], "init.router_required", {}),
        ([*TWO_NODES, "--policy", "gateway", "--router", "fd00::1"], "router.not_ipv4", {}),
        ([*TWO_NODES, "--policy", "gateway", "--router", "127.0.0.9"], "router.not_unicast", {}),
        ([*TWO_NODES, "--policy", "gateway", "--router", "10.0.0.2"], "router.is_member", {"node": "n2"}),
        ([*TWO_NODES, "--arbiter", "/dev/sdx"], "init.arbiter_without_policy", {}),
        ([*TWO_NODES, "--policy", "arbiter", "--arbiter", "sdx"], "init.arbiter_not_absolute", {}),
        (
            ["--node", "n1=10.0.0.1", "--node", "n2=10.0.0.2", "--policy", "brave"],
            "init.unknown_policy",
            {"names": "safe"},
        ),
        ([*TWO_NODES_AND_WITNESS, "--policy", "safe"], "init.policy_needs_two_voters", {}),
        (
            ["--node", "n1=10.0.0.1", "--node", "n1=10.0.0.2", "--node", "n3=10.0.0.3"],
            "init.duplicate_name",
            {"name": "'n1'"},
        ),
        (
            ["--node", "n1=10.0.0.1", "--node", "n2=10.0.0.1", "--node", "n3=10.0.0.3"],
            "init.duplicate_endpoint",
            {"address": "10.0.0.1:7411"},
        ),
        (
            ["--node", "n1=10.0.0.1:7411", "--node", "n2=10.0.0.1:7413", "--node", "n3=10.0.0.3"],
            "init.duplicate_endpoint",
            {"address": "10.0.0.1:7413"},
        ),
        ([*TWO_NODES_AND_WITNESS, "--node", "n4=10.77.0.4"], "init.even_voters", {"count": 4, "fewer": 3}),
        (
            [*TWO_NODES_AND_WITNESS, *(f"--observer=o{n}=10.0.1.{n}" for n in range(1, 99))],
            "init.too_many_members",
            {"count": 101, "limit": 100},
        ),
        (["--node", "N1=10.0.0.1"], "init.invalid_name", {}),
        (["--node", "n_1=10.0.0.1"], "init.invalid_name", {}),
        (["--node", "ca=10.0.0.1"], "init.reserved_name", {}),
        (["--node", "n1"], "init.invalid_member", {}),
        (["--node", "n1=server.example"], "init.not_ip_address", {}),
        (["--node", "n1=10.0.0.1,10.0.0.1"], "init.duplicate_address", {}),
        (["--node", "n1=10.0.0.1:0"], "init.invalid_port", {}),
        (["--node", "n1=10.0.0.1:65535"], "init.invalid_port", {}),
        (["--node", "n1=10.0.0.1:7411,10.1.0.1:7511"], "init.conflicting_ports", {}),
        (["--node", "n1=[fd00::1"], "init.invalid_ipv6_endpoint", {}),
        (["--node", "n1=0.0.0.0"], "init.not_unicast_address", {}),
        (["--observer", "o=10.0.0.1"], "init.no_voter", {}),
    ],
)
def test_bad_input_is_refused_in_one_line_and_nothing_is_written(
    hasys: Run, tmp_path: Path, options: list[str], code: str, arguments: dict[str, object]
) -> None:
    result = hasys("init", "--cluster", "demo", *options, "--save-to", tmp_path / "out")
    assert result.exit_code == 1, result.output
    assert has_message(result.stderr, code, **arguments)
    assert len(result.stderr.splitlines()) == 1
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(
    ("text", "addresses", "ports"),
    [
        ("n=10.0.0.1", ("10.0.0.1",), (7411, 7412, 7413)),
        ("n=10.0.0.1:8000,192.168.7.1", ("10.0.0.1", "192.168.7.1"), (8000, 8001, 8002)),
        ("n=fd00::1", ("fd00::1",), (7411, 7412, 7413)),
        ("n=[fd00::1]", ("fd00::1",), (7411, 7412, 7413)),
        ("n=[FD00:0::1]:9000,fd01::1", ("fd00::1", "fd01::1"), (9000, 9001, 9002)),
    ],
)
def test_member_address_parses_ipv4_and_ipv6_with_optional_port(
    text: str, addresses: tuple[str, ...], ports: tuple[int, int, int]
) -> None:
    member = parse_member(text, "Voter")
    assert member.addresses == addresses
    assert (member.api_port, member.raft_port, member.lease_port) == ports


def test_endpoints_list_all_first_networks_before_any_second() -> None:
    members = [Member("a", "Voter", ("10.0.0.1", "10.1.0.1")), Member("b", "Voter", ("fd00::2", "fd01::2"))]
    assert api_endpoints(members) == ["10.0.0.1:7411", "[fd00::2]:7411", "10.1.0.1:7411", "[fd01::2]:7411"]


def test_host_names_are_not_resolved(cluster_dir: Path) -> None:
    with pytest.raises(ConfigRefused, match=pattern("init.not_ip_address")):
        parse_member("n1=localhost", "Voter")


def _certificate(path: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate(path.read_bytes())


def _handshake(server_dir: Path, client_dir: Path) -> bool:
    """Perform a mutual TLS handshake in memory. Raise ``ssl.SSLError`` if either side rejects the other."""
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(server_dir / "ca.crt"))
    server.verify_mode = ssl.CERT_REQUIRED
    server.load_cert_chain(server_dir / "node.crt", server_dir / "node.key")
    client = ssl.create_default_context(cafile=str(client_dir / "ca.crt"))
    client.load_cert_chain(client_dir / "client.crt", client_dir / "client.key")
    pipes = [ssl.MemoryBIO() for _ in range(4)]
    ends = [
        server.wrap_bio(pipes[0], pipes[1], server_side=True),
        client.wrap_bio(pipes[2], pipes[3], server_hostname="127.0.0.1"),
    ]
    done = [False, False]
    while not all(done):
        for i, end in enumerate(ends):
            try:
                end.do_handshake()
                done[i] = True
            except ssl.SSLWantReadError:
                pass
            pipes[2 if i == 0 else 0].write(pipes[1 if i == 0 else 3].read())
    return True


def test_heartbeat_interval_and_misses_set_the_timing_of_every_member(hasys: Run, tmp_path: Path) -> None:
    options = ("--heartbeat-interval", "1s", "--heartbeat-misses", "3", "--save-to", tmp_path / "c")
    assert hasys("init", "--cluster", "c", *TWO_NODES_AND_WITNESS, *options).exit_code == 0
    for name in ("n1", "n2", "w"):
        config = node_config.load(tmp_path / "c" / name)
        assert str(config.detection) == "1s x 3"
        assert config.initial_cluster_timing().suspicion_timeout == pytest.approx(3)


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("--heartbeat-misses 3", "cli_init.detection_incomplete"),
        ("--heartbeat-interval 1 --heartbeat-misses 3", "format.duration_without_unit"),
        ("--heartbeat-interval 1s --heartbeat-misses 0", "detection.too_few_misses"),
        ("--heartbeat-interval 100ms --heartbeat-misses 3", "detection.too_short"),
    ],
)
def test_unusable_detection_is_refused_before_anything_is_written(
    hasys: Run, tmp_path: Path, options: str, code: str
) -> None:
    result = hasys("init", "--cluster", "c", *TWO_NODES_AND_WITNESS, *options.split(), "--save-to", tmp_path / "c")
    assert has_message(result.output, code)
    assert not (tmp_path / "c").exists()
