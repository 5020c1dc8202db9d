#!/usr/bin/env python3
"""Checks the relative links of the Markdown pages: the file must exist, and so must the heading behind `#`. Rust files that a page names in
code, such as `api/fetch.rs`, must exist as well; `src/` may be left out.

    scripts/check_links.py            every tracked page
    scripts/check_links.py FILE...    only these pages

Prints `file:line: reason` for each broken link and the number of checked links. The exit code is 1 if a link is broken. Links to other
sites and code are not checked. Headings get GitHub's anchors: lower case, hyphens for spaces, no punctuation, and `-1` for the second
heading with the same name.
"""

import functools
import html
import re
import subprocess
import sys
import unicodedata
from pathlib import Path
from urllib.parse import unquote

ROOT = Path(__file__).resolve().parent.parent

FENCE = re.compile(r"^(?:[ >]*(?:[-*+]|\d+[.)])?[ >]*)(`{3,}|~{3,})(.*)$")
HEADING = re.compile(r"^ {0,3}(#{1,6})(?:[ \t]+(.*?))?(?:[ \t]+#+)?[ \t]*$")
UNDERLINE = re.compile(r"^ {0,3}(=+|-+)[ \t]*$")
CODE_SPAN = re.compile(r"(?<!`)(`+)(?!`)(.+?)(?<!`)\1(?!`)", re.DOTALL)
COMMENT = re.compile(r"<!--.*?-->", re.DOTALL)
# The target may be enclosed in <>. It may have pairs of brackets, and a title may follow it.
TARGET = r"[ \t]*\n?[ \t]*(?:<([^<>\n]*)>|((?:[^\s()\\]|\\.|\((?:[^\s()\\]|\\.)*\))*))"
TITLE = r"(?:[ \t\n]+(?:\"[^\"]*\"|'[^']*'|\([^()]*\)))?[ \t]*\n?[ \t]*"
INLINE = re.compile(r"\]\(" + TARGET + TITLE + r"\)")
DEFINITION = re.compile(r"^ {0,3}\[([^\]\n]+)\]:[ \t]*(?:<([^<>\n]*)>|(\S+))", re.MULTILINE)
REFERENCE = re.compile(r"(?<!\\)\[([^\[\]]+)\]\[([^\[\]]*)\]")
ATTRIBUTE = re.compile(r"<(?:a|img)\b[^>]*?\b(?:href|src)[ \t]*=[ \t]*[\"']([^\"']*)[\"']", re.IGNORECASE)
NAMED = re.compile(r"<[a-z][a-z0-9]*\b[^>]*?\b(?:id|name)[ \t]*=[ \t]*[\"']([^\"']+)[\"']", re.IGNORECASE)
SOURCE = re.compile(r"`([\w./-]+\.rs)`")
SCHEME = re.compile(r"^[a-z][a-z0-9+.-]*:", re.IGNORECASE)
LINES = re.compile(r"^L\d+(?:C\d+)?(?:-L\d+(?:C\d+)?)?$")


def tracked(pattern):
    """Returns the names of the tracked files that match, relative to the root."""
    command = ["git", "ls-files", "-z", pattern]
    listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout
    return [name for name in listed.split("\0") if name]


def pages():
    """Returns the paths of the tracked pages."""
    names = tracked("*.md")
    return [ROOT / name for name in names if (ROOT / name).exists()]


def blank(match):
    """Replaces matched text by spaces. Its length and its line breaks stay the same."""
    return re.sub(r"[^\n]", " ", match.group(0))


@functools.cache
def prose(page):
    """Returns the text of a page with blanks in place of code blocks and comments. All positions stay the same."""
    fence, lines = None, []
    for line in page.read_text(encoding="utf-8").splitlines():
        found = FENCE.match(line)
        if fence is None:
            # An info string with a backtick would make this a code span.
            if found and not (found.group(1)[0] == "`" and "`" in found.group(2)):
                fence, line = found.group(1), ""
        else:
            closes = found and found.group(1).startswith(fence) and not found.group(2).strip()
            fence, line = (None if closes else fence), ""
        lines.append(line)
    return COMMENT.sub(blank, "\n".join(lines))


def heading_text(text):
    """Returns the visible text of a heading: without link targets and emphasis. Code stays as it is."""
    kept = []

    def keep(match):
        kept.append(match.group(2).strip())
        return f"\0{len(kept) - 1}\0"

    text = CODE_SPAN.sub(keep, text)
    text = re.sub(r"!?\[([^\[\]]*)\](?:\([^()]*\)|\[[^\[\]]*\])", r"\1", text)
    text = re.sub(r"<[^<>]+>", "", text)
    text = re.sub(r"(?<!\w)(_{1,3})(?=\S)(.+?)(?<=\S)\1(?!\w)", r"\2", text)
    text = re.sub(r"\\([!-/:-@\[-`{-~])", r"\1", text)
    text = html.unescape(text)
    return re.sub(r"\0(\d+)\0", lambda match: kept[int(match.group(1))], text)


def slug(text):
    """Returns GitHub's anchor for the text of a heading."""

    def stays(char):
        # Letters, marks, numbers and connecting characters stay.
        return char in " -_" or unicodedata.category(char)[0] in "LMN" or unicodedata.category(char) == "Pc"

    return "".join(char for char in text.strip().lower() if stays(char)).replace(" ", "-")


@functools.cache
def anchors(page):
    """Returns all anchors of a page."""
    found, seen = set(), {}
    text = prose(page)
    lines = text.splitlines()
    for at, line in enumerate(lines):
        heading = HEADING.match(line)
        if heading:
            title = heading.group(2) or ""
        elif at + 1 < len(lines) and UNDERLINE.match(lines[at + 1]) and re.match(r" {0,3}[^\s>|#*+-]", line):
            title = line
        else:
            continue
        base = slug(heading_text(title))
        name = base
        while name in seen:
            seen[base] += 1
            name = f"{base}-{seen[base]}"
        seen[name] = 0
        found.add(name)
    return found | set(NAMED.findall(CODE_SPAN.sub(blank, text)))


@functools.cache
def sources():
    """Returns the names of the tracked Rust files, with and without `src/`."""
    names = [f"/{name}" for name in tracked("*.rs")]
    return names + [name.replace("/src/", "/") for name in names]


def missing_sources(page):
    """Yields each Rust file that a page names and that does not exist, with its position in the text."""
    for match in SOURCE.finditer(prose(page)):
        name = match.group(1)
        if not any(known.endswith(f"/{name}") for known in sources()):
            yield match.start(), name


def links(page):
    """Yields each link of a page: its position in the text and its target. The target is None if nothing defines the reference."""
    text = CODE_SPAN.sub(blank, prose(page))
    for pattern in (INLINE, DEFINITION, ATTRIBUTE):
        for match in pattern.finditer(text):
            groups = [group for group in match.groups()[-2:] if group is not None]
            yield match.start(), groups[-1] if groups else "", None
    defined = {" ".join(match.group(1).lower().split()) for match in DEFINITION.finditer(text)}
    for match in REFERENCE.finditer(text):
        label = match.group(2) or match.group(1)
        if " ".join(label.lower().split()) not in defined:
            yield match.start(), None, label


def broken(page, target):
    """Returns the reason why a link is broken, or None if it works."""
    path, _, anchor = target.partition("#")
    path, anchor = unquote(path.partition("?")[0]), unquote(anchor)
    if path.startswith("/"):
        to = ROOT / path.lstrip("/")
    else:
        to = (page.parent / path) if path else page
    to = to.resolve()
    if not to.is_relative_to(ROOT):
        return f"{target} leads out of the repository"
    if not to.exists():
        return f"{target}: there is no {to.relative_to(ROOT)}"
    if not anchor:
        return None
    if to.is_dir():
        to = to / "README.md"
        if not to.exists():
            return f"{target}: a folder without a README.md has no headings"
    if to.suffix != ".md":
        return None if LINES.match(anchor) else f"{target}: only a line (#L1) can be named in {to.relative_to(ROOT)}"
    # GitHub ignores upper and lower case in anchors.
    if anchor.lower() in {name.lower() for name in anchors(to)}:
        return None
    return f"{target}: there is no heading #{anchor} in {to.relative_to(ROOT)}"


def main():
    named = [Path(name).resolve() for name in sys.argv[1:]]
    looked_at = named or pages()
    checked = bad = 0
    for page in looked_at:
        text = prose(page)
        name = page.relative_to(ROOT) if page.is_relative_to(ROOT) else page
        found = []
        for at, target, undefined in links(page):
            if target is not None and (SCHEME.match(target) or target.startswith("//")):
                continue
            checked += 1
            if undefined is not None:
                why = f"[{undefined}] is defined nowhere"
            elif not target:
                why = "a link to nothing"
            else:
                why = broken(page, target)
            if why:
                found.append((text.count("\n", 0, at) + 1, why))
        for at, source in missing_sources(page):
            found.append((text.count("\n", 0, at) + 1, f"there is no source file {source}"))
        for line, why in sorted(found):
            print(f"{name}:{line}: {why}")
        bad += len(found)
    print(f"{checked} links in {len(looked_at)} pages, {bad} broken")
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
