#!/usr/bin/env python3
"""Builds the manual into target/docs with mdBook, and checks the site's links.

The lists in docs/README.md are the navigation: each heading is a part, and nested entries are folded.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[2]
SITE = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "docs"
LINK = re.compile(r"\[([^]]*)\]\(([^)#\s]+)[^)]*\)")


def local_links(page: Path, text: str) -> Iterator[tuple[str, Path]]:
    """Yields the text and the repository path of each link to an existing file."""
    for name, target in LINK.findall(text):
        path = Path(os.path.normpath(page.parent / target))
        if (ROOT / path).is_file():
            yield name, path


def navigation() -> tuple[list[str], list[Path]]:
    """Returns the lines of mdBook's SUMMARY.md, and the pages that they name."""
    index = Path("docs/README.md")
    summary, pages = ["[Casemate](README.md)", f"[All pages]({index})", ""], [Path("README.md"), index]
    for line in (ROOT / index).read_text().splitlines():
        if line.startswith("## "):
            summary.append(line[1:])
        elif entry := re.match(r" *- ", line):
            name, page = next(local_links(index, line))
            summary.append(f"{entry[0]}[{name}]({page})")
            pages.append(page)
    return summary, pages


def stage(source: Path) -> None:
    """Copies the pages, and the files that they link to, in the repository's layout."""
    summary, pages = navigation()
    unlisted = {page.relative_to(ROOT) for page in (ROOT / "docs").rglob("*.md")} - set(pages)
    if unlisted:
        sys.exit(f"docs/README.md does not list {', '.join(sorted(map(str, unlisted)))}")
    linked = {path for page in pages for _, path in local_links(page, (ROOT / page).read_text())}
    for path in linked | set(pages):
        (source / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / path, source / path)
    (source / "SUMMARY.md").write_text("\n".join(summary) + "\n")


class Page(HTMLParser):
    """The anchors and links of an HTML file."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str | None] = {""}
        self.links: list[str] = []
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.add(dict(attrs).get("id"))
        self.links += [value for name, value in attrs if name in ("href", "src") and value]


def broken_links() -> Iterator[str]:
    pages = {path: Page(path) for path in SITE.rglob("*.html") if path.name != "404.html"}
    for path, page in pages.items():
        for link in map(urlsplit, page.links):
            target = Path(os.path.normpath(path.parent / unquote(link.path))) if link.path else path
            if not link.scheme and not (link.fragment in pages[target].anchors if target in pages else target.is_file()):
                yield f"{path.relative_to(SITE)}: {link.geturl()} leads nowhere"


def main() -> None:
    mdbook = shutil.which("mdbook")
    if not mdbook:
        prefix = subprocess.check_output([ROOT / "tests/support/setup/conda", "mdbook", "mdbook=0.5.2"], text=True)
        mdbook = f"{prefix.strip()}/bin/mdbook"
    with tempfile.TemporaryDirectory() as book:
        for name in ("book.toml", "manual.css"):
            shutil.copy(Path(__file__).with_name(name), book)
        stage(Path(book) / "src")
        subprocess.run([mdbook, "build", "--dest-dir", SITE.absolute(), book], check=True)
    if broken := list(broken_links()):
        sys.exit("\n".join(broken))
    print(f"Open {SITE / 'index.html'}")


if __name__ == "__main__":
    main()
