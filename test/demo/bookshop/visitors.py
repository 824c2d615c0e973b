"""Steady traffic for the console: visitors.py SECONDS URL... asks for each URL, pauses, and begins again."""

import random
import sys
import time
import urllib.request


def visit(url: str) -> None:
    try:
        with urllib.request.urlopen(url, timeout=10) as response:
            response.read()
    except OSError:
        pass  # the console shows it


while True:
    for target in sys.argv[2:]:
        visit(target)
    time.sleep(float(sys.argv[1]) * random.uniform(0.5, 1.5))
