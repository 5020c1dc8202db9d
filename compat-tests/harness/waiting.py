"""Reads the time, and waits for conditions."""

import time

# How long a busy machine may take for anything that must happen.
WAIT_S = 90


def now_ms():
    return time.time_ns() // 1_000_000


def wait_until(what, condition, seconds=10, pause=0.02):
    """The first true answer of `condition`."""
    deadline = time.monotonic() + seconds
    while not (answer := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(pause)
    return answer
