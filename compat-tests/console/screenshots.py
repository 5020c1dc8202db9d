"""Makes a picture of each page of the console, light, dark and narrow: scripts/python.sh -m console.screenshots FOLDER [PAGE]..."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from console.browser import NARROW, chromium, drag, window
from console.shop import fill
from harness.cluster import Cluster
from harness.processes import clean_up_on_sigterm

LOOKS = {"light": {}, "dark": {"color_scheme": "dark"}, "narrow": {"viewport": NARROW}}


def main() -> None:
    """Fills three nodes, and opens each page. `readme.png` has the timeline with a selection."""
    folder = Path(sys.argv[1])
    with tempfile.TemporaryDirectory(prefix="console-") as scratch, Cluster(Path(scratch), [f"backup.url=file://{tempfile.mkdtemp(dir=scratch)}"]) as cluster, chromium() as browser:
        cluster.formed()
        pages = fill(cluster, 1)
        for look, options in LOOKS.items():
            with window(browser, cluster.nodes[0].http, **options) as page:
                for name in sys.argv[2:] or pages:
                    page.goto(pages[name])
                    page.screenshot(path=folder / f"{name}-{look}.png")
        with window(browser, cluster.nodes[0].http, viewport={"width": 1200, "height": 800}) as page:
            page.goto(pages["timeline"])
            drag(page, 0.1, 0.22)
            page.mouse.move(0, 0)
            page.screenshot(path=folder / "readme.png")
    print(f"the pictures are in {folder}")


if __name__ == "__main__":
    clean_up_on_sigterm()
    main()
