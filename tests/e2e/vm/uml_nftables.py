"""Build the nftables modules that the address filter needs and that Debian's User Mode Linux omits.

Modules built from Debian's kernel source of the same version are compatible. The build needs a compiler, takes about a
minute, and runs only once.
"""

import os
import shutil
from pathlib import Path

from hasys.lab.shell import run

TOOLS = ("gcc", "make", "flex", "bison", "bc")
OPTIONS = (
    "NF_TABLES_INET", "NF_TABLES_NETDEV", "NF_TABLES_ARP", "NFT_FIB_IPV4", "NFT_FIB_IPV6", "NFT_FIB_INET",
    "NFT_FIB_NETDEV",
)  # fmt: skip
MODULES = (
    "net/netfilter/nf_tables.ko", "net/netfilter/nft_fib.ko", "net/netfilter/nft_fib_inet.ko",
    "net/netfilter/nft_fib_netdev.ko", "net/ipv4/netfilter/nft_fib_ipv4.ko", "net/ipv6/netfilter/nft_fib_ipv6.ko",
)  # fmt: skip
EXCLUDED_SOURCES = (
    "*/drivers/*.c",
    "*/drivers/*.h",
    "*/sound/*.c",
    "*.rst",
    "*.yaml",
    "*.dts",
    "*.dtsi",
    "*/testing/*",
)
"""The parts of the source that are not unpacked. They make up most of it, and these modules do not need them."""
BUILD_TIMEOUT_SECONDS = 900.0


def build(kernel: Path, root: Path) -> None:
    """Build the modules and install them in the root file system of the guests."""
    version = run(str(kernel), "--version").strip()
    package = f"linux-source-{version.rpartition('.')[0]}"
    revisions = [line.split("|")[1].strip() for line in run("apt-cache", "madison", package).splitlines()]
    revision = next(entry for entry in revisions if entry.startswith(f"{version}-"))
    build_dir = kernel.with_name("source")
    shutil.rmtree(build_dir, ignore_errors=True)
    build_dir.mkdir()
    excludes = " ".join(f"--exclude='{entry}'" for entry in EXCLUDED_SOURCES)
    unpack = f"apt-get download -qq {package}={revision} && dpkg-deb -x *.deb . && tar -xJf usr/src/*.tar.xz {excludes}"
    run("sh", "-c", f"cd {build_dir} && {unpack}", timeout=BUILD_TIMEOUT_SECONDS)
    source = build_dir / package
    (source / ".config").write_text(run(str(kernel), "--showconfig"))
    run(
        str(source / "scripts/config"),
        "--file",
        str(source / ".config"),
        *(arg for option in OPTIONS for arg in ("-e", option)),
    )
    make = ("make", "-s", "-C", str(source), "ARCH=um", "KBUILD_MODPOST_WARN=1", f"-j{os.cpu_count()}")
    run(*make, "olddefconfig", timeout=BUILD_TIMEOUT_SECONDS)
    run(*make, *MODULES, timeout=BUILD_TIMEOUT_SECONDS)
    for module in MODULES:
        shutil.copy(source / module, root / "usr/lib/modules" / version / "kernel" / module)
    run("chroot", str(root), "depmod", version)
    shutil.rmtree(build_dir)
