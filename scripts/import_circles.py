#!/usr/bin/env python3
"""Counts source files that import each other in a circle, and fails if a circle is larger than allowed.

    scripts/import_circles.py [--limit FILES] [--show] [CRATE...]

A file imports another if it names an item that the other defines; a re-export (`pub use`) is followed to the file that defines the name.
Tests are left out. --show lists the files of each circle with the imports that hold it together.
"""

import argparse
import re
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
MANIFESTS = sorted([*ROOT.glob("*/Cargo.toml"), *ROOT.glob("libs/*/Cargo.toml"), *ROOT.glob("*/crates/*/Cargo.toml")])
CRATES = [str(manifest.parent.relative_to(ROOT)) for manifest in MANIFESTS]
COMMENT = re.compile(r"//[^\n]*|/\*.*?\*/", re.DOTALL)
TEXT = re.compile(r'b?r(#*)".*?"\1|b?"(?:\\.|[^"\\])*"', re.DOTALL)
ITEM = re.compile(
    r"^(?:pub(?:\([^)]*\))?\s+)?(?:async\s+|unsafe\s+|const\s+(?=fn))*"
    r"(?:fn|struct|enum|trait|type|const|static|union|macro_rules!)\s+(\w+)",
    re.MULTILINE,
)
USE = re.compile(r"^\s*(pub(?:\([^)]*\))?\s+)?use\s+([^;]+);", re.MULTILINE)
INLINE_PATH = re.compile(r"(?<![\w:])((?:crate|super|self|\w+)(?:::\w+)+)")


class Module:
    """A source file: the items that it defines, and the names that it imports with `use`."""

    def __init__(self, path, file):
        self.path, self.file = path, file
        code = without_tests(TEXT.sub('""', COMMENT.sub("", file.read_text())))
        self.items = set(ITEM.findall(code))
        self.names, self.globs = {}, []
        for is_public, tree in USE.findall(code):
            for target, name in flat("".join(tree.split("\n")).replace(" as ", "@").replace(" ", "")):
                if name == "*":
                    self.globs.append((target, bool(is_public)))
                else:
                    self.names[name] = target
        self.paths = {tuple(path.split("::")) for path in INLINE_PATH.findall(USE.sub("", code))}
        self.words = set(re.findall(r"\w+", USE.sub("", code)))


def without_tests(code):
    """Removes the items behind `#[cfg(test)]`: a module with its block, or one other item."""
    out, at = [], 0
    for mark in re.finditer(r"#\[cfg\((?:test|any\(test[^\]]*)\)\]", code):
        if mark.start() < at:
            continue
        out.append(code[at : mark.start()])
        end = re.compile(r"[;{]").search(code, mark.end())
        at = len(code) if end is None else end.end()
        depth = 1 if end and end.group() == "{" else 0
        while depth and at < len(code):
            depth += {"{": 1, "}": -1}.get(code[at], 0)
            at += 1
    return "".join(out) + code[at:]


def flat(tree, before=()):
    """Yields the path and the local name of each leaf of a `use` tree."""
    depth, start, parts = 0, 0, []
    for at, char in enumerate(tree):
        depth += {"{": 1, "}": -1}.get(char, 0)
        if char == "," and not depth:
            parts.append(tree[start:at])
            start = at + 1
    for part in filter(None, [*parts, tree[start:]]):
        head, brace, inner = part.partition("{")
        path = before + tuple(filter(None, head.split("::")))
        if brace:
            yield from flat(inner[: inner.rindex("}")], path)
        else:
            last, _, alias = path[-1].partition("@")
            target = path[:-1] if last == "self" and len(path) > 1 else (*path[:-1], last)
            yield target, alias or target[-1]


def modules(crate):
    """Returns all modules of a crate by their paths, without tests."""
    found = {}
    for file in sorted((ROOT / crate / "src").rglob("*.rs")):
        parts = file.relative_to(ROOT / crate / "src").with_suffix("").parts
        if "tests" in parts or parts[0] == "bin":
            continue
        path = parts[:-1] if parts[-1] in ("mod", "lib", "main") else parts
        # If a crate has a library and a program, the modules of the library count.
        if path not in found or parts[-1] == "lib":
            found[path] = Module(path, file)
    return found


def defined_in(all_modules, at, path, seen=frozenset()):
    """Returns the module that defines the item that `path` names in module `at`; None for items of other crates."""
    if (at, path) in seen or not path:
        return None
    seen = seen | {(at, path)}
    first, rest = path[0], path[1:]
    if first == "crate":
        at = ()
    elif first == "super":
        at = at[:-1]
    elif first != "self":
        rest = path
    while rest and (*at, rest[0]) in all_modules:
        at, rest = (*at, rest[0]), rest[1:]
    module = all_modules.get(at)
    if not rest or module is None:
        return at if path[0] in ("crate", "super", "self") or len(path) > len(rest) else None
    name, behind = rest[0], rest[1:]
    if name in module.items:
        return at
    if name in module.names and module.names[name][0] != name:
        return defined_in(all_modules, at, module.names[name] + behind, seen)
    # The names of another crate are in no module of this one.
    for target in [target for target, _ in module.globs if target[0] in ("crate", "super", "self") or (*at, target[0]) in all_modules]:
        found = defined_in(all_modules, at, (*target, name, *behind), seen)
        if found is not None and name in all_modules[found].items:
            return found
    return None


def imports(all_modules):
    """Returns for each module which names it needs of which other modules."""
    needs = defaultdict(lambda: defaultdict(set))
    for at, module in all_modules.items():
        used = [target for name, target in module.names.items() if name in module.words]
        for path in [*used, *module.paths]:
            # A module that is only named is not an import by itself. The paths that begin with its name are.
            found = defined_in(all_modules, at, path)
            if found is None or found == at:
                continue
            name = next((part for part in reversed(path) if part in all_modules[found].items), None)
            if name:
                needs[at][found].add(name)
    return needs


def circles(needs):
    """Returns Tarjan's strongly connected components with more than one module."""
    index, low, on_stack, stack, found = {}, {}, set(), [], []

    def visit(node):
        index[node] = low[node] = len(index)
        stack.append(node)
        on_stack.add(node)
        for other in needs.get(node, {}):
            if other not in index:
                visit(other)
                low[node] = min(low[node], low[other])
            elif other in on_stack:
                low[node] = min(low[node], index[other])
        if low[node] == index[node]:
            circle = []
            while True:
                circle.append(stack.pop())
                on_stack.discard(circle[-1])
                if circle[-1] == node:
                    break
            if len(circle) > 1:
                found.append(sorted(circle))

    for node in sorted(needs):
        if node not in index:
            visit(node)
    return sorted(found, key=len, reverse=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--limit", type=int, default=5)
    parser.add_argument("--show", action="store_true")
    parser.add_argument("crates", nargs="*", default=CRATES, metavar="CRATE")
    options = parser.parse_args()
    sys.setrecursionlimit(10_000)
    largest = 0
    for crate in options.crates:
        all_modules = modules(crate)
        needs = imports(all_modules)
        found = circles(needs)
        sizes = [len(circle) for circle in found]
        largest = max([largest, *sizes])
        print(f"{crate}: {len(all_modules)} files, circles of {', '.join(map(str, sizes)) or 'none'}")
        for circle in found if options.show or max(sizes, default=0) > options.limit else []:
            for at in circle:
                print(f"  {all_modules[at].file.relative_to(ROOT)}")
                for other in circle:
                    if names := needs[at].get(other):
                        print(f"    {all_modules[other].file.relative_to(ROOT)}: {', '.join(sorted(names))}")
    if largest > options.limit:
        sys.exit(f"{largest} files import each other in a circle, {options.limit} are allowed: move what they share below them")


if __name__ == "__main__":
    main()
