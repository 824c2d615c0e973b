"""An application for gunicorn. It answers with $STATUS, except at /health and with 404 for PHP pages. It is slow for
its first $COLD seconds."""

import os
import time
from collections.abc import Callable
from typing import Any

WARM_AT = time.monotonic() + float(os.environ.get("COLD", 0))


def app(request: dict[str, Any], start: Callable[..., object]) -> list[bytes]:
    request["wsgi.input"].read()
    is_check = request["PATH_INFO"] == "/health"
    time.sleep(0.5 if time.monotonic() < WARM_AT and not is_check else 0.01)
    status = 404 if request["PATH_INFO"].endswith(".php") else os.environ.get("STATUS", 200)
    start(f"{200 if is_check else status} Done", [("Content-Length", "2")])
    return [b"ok"]
