"""Take the manual's picture: python3 -m tests.dashboard.browser.picture [FILE]"""

import sys

from tests.dashboard.browser.scene import SceneTestCase
from tests.support.commands import ROOT


def main(path=ROOT / "docs/operations/dashboard.png"):
    scene = SceneTestCase()
    scene.setUp()
    try:
        scene.set_up_queue()
        scene.take_over_from_paused_worker(pause_seconds=3)
        page = scene.open("job?name=report/monday", viewport={"width": 940, "height": 1200})
        timeline = page.locator("section").first.bounding_box()
        height = timeline["y"] + timeline["height"] + 10
        page.screenshot(path=path, clip={"x": 0, "y": 0, "width": 940, "height": height})
    finally:
        scene.doCleanups()


if __name__ == "__main__":
    main(*sys.argv[1:])
