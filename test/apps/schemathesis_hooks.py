"""Hooks for schemathesis; test_schemathesis.py names them in SCHEMATHESIS_HOOKS."""

from typing import Any

import schemathesis

STORE_DOCUMENTS = {"POST /v1/apply", "PUT /v1/namespaces/{ns}/{kind}/{name}", "PUT /v1/sites/{site}"}


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    """No generated document is stored, because it could name any file or address for the daemons to use."""
    if case.operation.label in STORE_DOCUMENTS:
        case.query = {**(case.query or {}), "dryRun": "true"}
