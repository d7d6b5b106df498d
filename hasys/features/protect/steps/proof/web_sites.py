"""Find the host names and paths at which the web servers of this machine may serve an application."""

import glob
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.util.files import read_regular

MAX_FILES = 1000
_MAIN_FILES = {
    "nginx": ("/etc/nginx", "nginx.conf"),
    "apache2": ("/etc/apache2", "apache2.conf"),
    "httpd": ("/etc/httpd", "conf/httpd.conf"),
    "httpd-prefork": ("/etc/apache2", "httpd.conf"),
    "lighttpd": ("/etc/lighttpd", "lighttpd.conf"),
    "caddy": ("/etc/caddy", "Caddyfile"),
}
"""The directory against which each program resolves includes, and its main file."""
WEB_SERVERS = frozenset(_MAIN_FILES)

_START = r"(?:^|[;{}])[ \t]*"
_FLAGS = re.IGNORECASE | re.MULTILINE
_INCLUDE = re.compile(rf"""{_START}(?:include|IncludeOptional|import)\s+["']?([^\s;"'\0]+)""", _FLAGS)
_NAMES = re.compile(rf"{_START}(?:server_name|ServerName|ServerAlias)\s+([^;\n]+)|^((?>\S+?\.)\S+)\s*\{{", _FLAGS)
_ROOT = re.compile(rf"""{_START}(?:root|DocumentRoot|server.document-root\s*=)\s+["']?(/[^\s;"'\0]*)""", _FLAGS)
_PREFIX = re.compile(
    rf"""{_START}(?:\w*Alias|ProxyPass|\w+BaseURI|JkMount|<Location|location(?:\s+\^~)?|alias.url\s*\+?=\s*\()"""
    r"""\s*["']?(/[\w./-]*)""",
    _FLAGS,
)
_HOST_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]*[a-z0-9])?", re.IGNORECASE | re.ASCII)
_NOT_A_PAGE = re.compile(
    r"cron|purge|flush|clear|delete|reset|re(?:load|start|boot)|shutdown|stop|logout|install|setup|up(?:date|grade)|"
    r"deploy|hook|trigger|backup|import|export|send|sync|job|batch|server-(?:status|info)|/\.|"
    r"^/(?:icons|javascript|static|assets|cgi-bin|manual|docs|examples|(?:host-)?manager)\b",
    re.IGNORECASE,
)
"""Paths whose request may start an action, and paths that belong to the web server itself."""


@dataclass(frozen=True, slots=True)
class WebSites:
    """What the configuration mentions. Only a request shows which combinations exist."""

    hosts: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()


def find_web_sites(programs: Iterable[str], arguments: Iterable[str]) -> WebSites:
    """Return the sites of the web servers and of Tomcat, given the names and arguments of running processes."""
    texts = (read_configuration(*_MAIN_FILES[name]) for name in sorted(WEB_SERVERS.intersection(programs)))
    return parse_web_sites("\n".join(texts), tomcat_directories(arguments))


def tomcat_directories(arguments: Iterable[str]) -> list[Path]:
    return sorted({Path(word.partition("=")[2]) for word in arguments if word.startswith("-Dcatalina.base=")})


def read_configuration(directory: str, main_file: str) -> str:
    """Return the text of a file and of all that it includes, without comments."""
    files, texts = [Path(directory, main_file)], []
    for file in files:
        with suppress(OSError):
            text = read_regular(file).decode(errors="replace").replace("\r\n", "\n")
            texts.append(text := re.sub(r"(?m)(?:^|\s)#.*", "", text))
            for pattern in (Path(directory, name) for name in dict.fromkeys(_INCLUDE.findall(text))):
                found = map(Path, sorted(glob.glob(str(pattern / "*" if pattern.is_dir() else pattern))))
                files += [path for path in found if path not in files and path.is_file()][: MAX_FILES - len(files)]
    return "\n".join(texts)


def parse_web_sites(text: str, tomcats: Iterable[Path] = ()) -> WebSites:
    words = (word for groups in _NAMES.findall(text) for word in "".join(groups).split())
    names = (re.sub(r"^\w+://|^\.|:\d+$", "", word.strip("\"',")) for word in words)
    paths = [*_PREFIX.findall(text), *(path for base in tomcats for path in _tomcat_paths(base))]
    for root in map(Path, dict.fromkeys(_ROOT.findall(text))):
        with suppress(OSError):
            paths += sorted(f"/{file.parent.name}/" for file in root.glob("*/index.php"))
            paths += ["/index.php"] * (root / "index.php").exists()  # The package's index.html may hide it.
    pages = (path if "." in path.rpartition("/")[2] else f"{path.rstrip('/')}/" for path in paths)
    return WebSites(
        tuple(dict.fromkeys(name.lower() for name in names if _HOST_NAME.fullmatch(name))),
        tuple(sorted(dict.fromkeys(filter(is_page, pages)), key=lambda path: path.rstrip("/").count("/"))),
    )


def is_page(path: str) -> bool:
    return not _NOT_A_PAGE.search(path)


def _tomcat_paths(base: Path) -> Iterator[str]:
    for path in sorted((*base.glob("webapps/*"), *base.glob("conf/Catalina/*/*.xml"))):
        name = path.name.removesuffix(".war").removesuffix(".xml").partition("##")[0]
        if name != "ROOT":
            yield f"/{name.replace('#', '/')}/"
