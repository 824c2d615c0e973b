"""No pause between tries is longer than BACKOFF_OUTAGE_MS, unless it is listed here with a reason."""

import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
DEFINITION = re.compile(r"^#define (\w+)\s+([-+*() \dlLu]+?)\s*(?:/\*.*)?$", re.M)
IS_PAUSE = re.compile(r"(?:^|_)(?:RETRY|AGAIN|BACKOFF|PAUSE|RESIGN)_")
BOUND = re.compile(r"\bmax_ms = (\w+)")

LONGER = {
    "cmd/modules/workload/agent/jwts.c RETRY_MAX_MS": "a new session with a server ends the pause",
    "cmd/modules/docker/agent/container_services.c REVIEW_PAUSE_MS": "it is periodic, and no failure causes it",
    "cmd/agent/lookup/endpoint_names.c SAVE_AGAIN_MS": "it only writes a file",
    "cmd/agent/lookup/issuers.c RETRY_MOST_MS": "a refused token causes a try after PAUSE_MS",
    "cmd/modules/acme/server/acme_parts.h RETRY_MS": "public authorities allow only a few failed orders in an hour",
    "cmd/modules/acme/server/acme_schedule.c RETRY_MAX_MS": "the same",
    "cmd/modules/notify/server/alerts.h ALERT_RETRY_MS": "it is the end of the tries, and no pause",
    "cmd/modules/notify/server/notifier.c NOTIFIER_PAUSE_MAX_MS": "no call needs it, and each copy may be shown",
    "cmd/modules/providers/server/providers.c RETRY_MAX_MS": "a refused token causes a try after PAUSE_MS",
    "cmd/server/session/steering.c ASK_AGAIN_MS": "the agent has a session",
    "cmd/server/session/steering.c RESIGN_MS": "another server writes, and the rest ends when the links work",
    "cmd/modules/traffic/server/incidents/incidents.h INCIDENT_PAUSE_MS": "nothing is tried",
    "cmd/server/upkeep/authority_renewal.c PAUSE_MS": "only while the issuer is valid",
    "cmd/server/upkeep/daily_backup.c RETRY_MS": "no call needs a backup",
    "cmd/modules/providers/server/provider_rows.c ADDRESS_AGAIN_MS": "it only records a time",
    "pki/lifetime.h LIFETIME_RETRY_MAX_MS": "only while the certificates are valid (certs_test.c)",
    "proxy/upstream/balance/adaptive_review.c LOG_PAUSE_MS": "it only logs",
    "proxy/upstream/pool/sharing.h SHARING_PAUSE_MAX_MS": "calls use connections of their own",
    "proxy/upstream/pool/upstream_mux.c MOVE_RETRY_MAX_MS": "calls use the present connection",
}


def pauses(text):
    """The constants of a file that are named like a pause or bound a backoff, and bounds that are plain numbers."""
    bounds = set(BOUND.findall(text)) if "backoff" in text else set()
    found = {n: v for n, v in DEFINITION.findall(text) if n in bounds or (IS_PAUSE.search(n) and "_MS" in n)}
    found.update({number: number for number in bounds if number.isdigit()})
    return {name: eval(re.sub("[lLu]", "", value)) for name, value in found.items()}


def test_every_long_pause_has_a_reason():
    limit = pauses((ROOT / "mesh/base/backoff.h").read_text())["BACKOFF_OUTAGE_MS"]
    sources = [p for top in ("mesh", "pki", "store", "proxy", "cmd") for p in (ROOT / top).rglob("*.[ch]")]
    found = {
        f"{p.relative_to(ROOT)} {name}"
        for p in sources
        for name, ms in pauses(re.sub(r"(?m)^ \*.*", "", p.read_text())).items()
        if ms > limit
    }
    assert limit <= 10000
    assert found == set(LONGER)


def test_the_rule_finds_each_form():
    text = "#define TOP (2 * 60000ll) /* x */\n#define RETRY_MS 5\n#define IDLE_MS 7\n"
    assert pauses(text + "struct backoff a = {.max_ms = TOP}, b = {.max_ms = 30000};") == {
        "TOP": 120000,
        "RETRY_MS": 5,
        "30000": 30000,
    }
