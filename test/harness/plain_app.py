"""Starts test/apps/plain_app.c in place of app.py, where that makes no difference to the responses."""

import http
import sys

from builds import compiled
from mesh import APP, APPS, PYTHON

VARIABLES = {
    "SERVER": f"BaseHTTP/0.6 Python/{sys.version.split()[0]}",
    "PHRASES": "\n".join(f"{status.value} {status.phrase}" for status in http.HTTPStatus),
}


def substitute(argv: list[str], env: dict[str, str]) -> tuple[list[str], dict[str, str]]:
    """A member of mesh.adapters. The variable IN_PYTHON keeps app.py."""
    if argv != [PYTHON, str(APP)] or "CERT" in env or "IN_PYTHON" in env:
        return argv, env
    return [str(compiled(APPS / "plain_app.c", "plain_app", "-pthread"))], {**env, **VARIABLES}
