"""The MkDocs hooks that publish pages written for a forge, under the web manager's Content-Security-Policy."""

import hashlib
import html
import json
import logging
import posixpath
import re
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from importlib.metadata import distribution
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit
from xml.etree.ElementTree import Element

from markdown import Extension, Markdown
from markdown.treeprocessors import Treeprocessor
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url, write_file

from hasys.cli.manual import search, vocabulary

log = logging.getLogger("mkdocs.hooks.manual")

_ROOT_PAGE_PREFIX = "project/"
"""A navigation entry such as project/CHANGELOG.md publishes the file of that name in the repository's root."""
_PROMPT = re.compile(r"([a-z][\w-]*)# (.*)")
_INLINE_SCRIPT = re.compile(r"<script>(.*?)</script>", re.S)
_UNUSED_THEME_FILE = re.compile(r"assets/(.*\.map|javascripts/lunr/.*|images/favicon\.png)")
_MARK = Path(__file__).resolve().parents[2] / "web/public/mark.svg"
SEARCH_WORKER = Path(__file__).with_name("search_worker.js")


class RepositoryLinks(Extension, Treeprocessor):
    """A Markdown extension that resolves links against the repository instead of the docs directory.

    A link to a published file leads to its page. A link to any other file of the repository becomes plain text with
    the path as a tooltip, because the project has no public URL.
    """

    def __init__(self, root: Path) -> None:
        Extension.__init__(self)
        self.root = root
        self.published: dict[str, str] = {}
        """The path in the site for each published path of the repository."""
        self.page = ""
        """The path in the site of the page that is being rendered."""

    def extendMarkdown(self, md: Markdown) -> None:  # noqa: N802
        md.treeprocessors.register(self, "repository_links", 1)  # MkDocs validates links at priority 0.

    def run(self, root: Element) -> None:
        source = next(path for path, page in self.published.items() if page == self.page)
        for link in root.iter("a"):
            url = urlsplit(link.get("href", ""))
            if url.scheme or url.netloc or not url.path or url.path.startswith(("/", "\x02")):  # \x02: a mail address
                continue
            target = posixpath.normpath(posixpath.join(posixpath.dirname(source), unquote(url.path)))
            if page := self.published.get(target) or self.published.get(f"{target}/README.md"):
                path = posixpath.relpath(page, posixpath.dirname(self.page) or ".")
                link.set("href", url._replace(path=path).geturl())
                continue
            if target.startswith("../") or not (self.root / target).exists():
                log.warning("%s links to %s, which does not exist", source, url.path)
            link.tag, link.attrib = "span", {"class": "repository-file", "title": target}


@dataclass
class _Session:
    """The consecutive lines of a console block that belong to one machine."""

    machine: str
    commands: list[str] = field(default_factory=list)
    markup: list[str] = field(default_factory=list)


def format_console(source: str, *_: Any, **__: Any) -> str:
    """Render a console block so that its copy button copies the commands without prompts and output.

    Each machine gets its own box and button, so that a paste never runs a command on the wrong machine.
    """
    sessions: list[_Session] = []
    continued = False
    for line in source.splitlines():
        prompt = None if continued else _PROMPT.fullmatch(line)
        if not sessions or (prompt and prompt[1] != sessions[-1].machine):
            sessions.append(_Session(prompt[1] if prompt else ""))
        session = sessions[-1]
        if prompt or continued:
            command = prompt[2] if prompt else line
            session.commands.append(command)
            session.markup.append((f'<span class="gp">{prompt[1]}# </span>' if prompt else "") + html.escape(command))
            continued = line.endswith("\\")
        else:
            session.markup.append(f'<span class="go">{html.escape(line)}</span>')
    boxes = []
    for session in sessions:
        commands, code = html.escape("\n".join(session.commands)), "\n".join(session.markup)
        copy = f' data-copy="{commands}"' if commands else ""
        boxes.append(f'<div class="highlight"{copy}><pre><span></span><code>{code}\n</code></pre></div>')
    return f'<div class="console">{"".join(boxes)}</div>'


def forge_slugifier() -> Callable[[str, str], str]:
    """Return a function that gives the headings of one page the anchors that GitHub gives them."""
    seen: Counter[str] = Counter()

    def slugify(heading: str, separator: str) -> str:
        slug = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)
        seen[slug] += 1
        return slug if seen[slug] == 1 else f"{slug}-{seen[slug] - 1}"

    return slugify


def on_config(config: MkDocsConfig) -> None:
    config.markdown_extensions.append(RepositoryLinks(Path(config.docs_dir).parent))
    console = {"name": "console", "class": "console", "format": format_console}
    config.mdx_configs.setdefault("pymdownx.superfences", {})["custom_fences"] = [console]


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the examples and the pages of the repository's root, and drop the theme's unused files."""
    links = _links(config)
    links.published = {f"docs/{file.src_uri}": file.src_uri for file in files if file.src_dir == config.docs_dir}
    for page in _nav_pages(config.nav):
        if page.startswith(_ROOT_PAGE_PREFIX):
            name = page.removeprefix(_ROOT_PAGE_PREFIX)
            links.published[name] = page
            files.append(File.generated(config, page, abs_src_path=str(links.root / name)))
    for example in sorted(links.root.glob("examples/*.yaml")):
        name = f"examples/{example.name}"
        links.published[name] = page = f"examples/{example.stem}.md"
        content = f"# {name}\n\n````yaml\n{example.read_text('utf-8')}````\n"
        files.append(File.generated(config, page, content=content, inclusion=InclusionLevel.NOT_IN_NAV))
    theme_license = distribution("mkdocs-material").read_text("licenses/LICENSE") or ""
    files.append(File.generated(config, "assets/mkdocs-material-LICENSE.txt", content=theme_license))
    files.append(File.generated(config, "assets/mark.svg", abs_src_path=str(_MARK)))
    return Files(file for file in files if not _UNUSED_THEME_FILE.fullmatch(file.src_uri))


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> None:
    _links(config).page = page.file.src_uri
    config.mdx_configs.setdefault("toc", {})["slugify"] = forge_slugifier()
    page.meta["search"] = {"exclude": True}  # on_post_build writes the index.


def on_page_context(context: dict[str, Any], page: Page, config: MkDocsConfig, nav: object) -> None:
    config.theme["language"] = "ko" if page.file.src_uri.startswith("ko/") else "en"


def on_post_page(output: str, page: Page, config: MkDocsConfig) -> str:
    """Move the theme's inline scripts to files, because the manager's Content-Security-Policy forbids inline scripts."""

    def move_to_file(script: re.Match[str]) -> str:
        code = script[1].encode()
        path = f"assets/javascripts/inline.{hashlib.sha256(code).hexdigest()[:8]}.js"
        write_file(code, str(Path(config.site_dir, path)))
        return f'<script src="{get_relative_url(path, page.url)}"></script>'

    return _INLINE_SCRIPT.sub(move_to_file, output)


@event_priority(-100)  # The search plugin writes the index in the same event.
def on_post_build(config: MkDocsConfig) -> None:
    """Replace the search worker and its index, and write the script with which the search works without a web server.

    The theme's own offline plugin loads a script from another host.
    """
    site = Path(config.site_dir)
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    source = SEARCH_WORKER.read_text("utf-8")
    worker.write_text(source, "utf-8")
    index = json.dumps(build_search_index(Path(config.docs_dir)), ensure_ascii=False)
    (site / "search/search_index.json").write_text(index, "utf-8")
    script = f"var __index = {index};\nvar __searchWorker = {json.dumps(source)};\n"
    (site / "search/search_index.js").write_text(script, "utf-8")


def build_search_index(docs: Path) -> dict[str, Any]:
    """Return the settings and the sections for the search worker."""
    sections = []
    for path in sorted(docs.rglob("*.md")):
        page, slugify = path.relative_to(docs).with_suffix("").as_posix(), forge_slugifier()
        for number, section in enumerate(search.split_pages({page: path.read_text("utf-8")})):
            anchor = slugify(section.heading, "-")
            sections.append(
                {
                    "location": f"{page}.html#{anchor}" if number else f"{page}.html",
                    "page": page,
                    "pageTitle": section.page_title,
                    "title": section.heading,
                    "text": section.text,
                    "weight": section.weight,
                }
            )
    settings = {
        "englishEndings": vocabulary.ENGLISH_ENDINGS,
        "koreanEnding": vocabulary.KOREAN_ENDING,
        "stopWords": vocabulary.STOP_WORDS.split(),
        "synonyms": vocabulary.SYNONYMS.strip().splitlines(),
        "weights": search.WEIGHTS,
        "typicalLength": search.TYPICAL_LENGTH,
        "optionReference": search.OPTION_REFERENCE,
        "separator": r"[\s\-]+",  # The theme splits the query with it to highlight the words on a page.
    }
    return {"config": settings, "docs": sections}


def _links(config: MkDocsConfig) -> RepositoryLinks:
    return next(extension for extension in config.markdown_extensions if isinstance(extension, RepositoryLinks))


def _nav_pages(entry: Any) -> Iterator[str]:
    """Yield the path of each page in a part of the navigation."""
    if isinstance(entry, str):
        yield entry
    else:
        for child in entry.values() if isinstance(entry, dict) else entry:
            yield from _nav_pages(child)
