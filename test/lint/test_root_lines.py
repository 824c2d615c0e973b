"""Every line of a unit that runs as root is listed here, with why it must and what it takes from weft's accounts."""

import pathlib
import re

import pytest

UNITS = pathlib.Path(__file__).resolve().parents[2] / "systemd"
SHUTDOWN = '[ "$$(systemctl is-system-running)"'
REASONS = {
    "nftables.conf": {
        "ExecStartPre=-+@BIN@/weft agent release --saved": "It edits root's saved firewalls, and reads only those."
    },
    "weft-agent.service": {
        "ExecStartPre=+-@BIN@/weft agent chown --user ${USER}": "It changes owners, and follows no link.",
        "ExecStartPre=+-@BIN@/weft agent resolved": "resolvectl needs root. It reads as weft, and checks the domain.",
        "ExecStartPost=+-/bin/systemctl start --no-block --job-mode=ignore-dependencies weft-drain.service": (
            "It starts a unit, and has no input."
        ),
        f"ExecStop=-+/bin/sh -c '{SHUTDOWN} = stopping ] || exit 0; for i in $$(seq 100); do systemctl list-jobs "
        '--no-legend | grep -v weft-agent | grep -q "[.]service  *stop  *running" || break; sleep 0.2; done\'': (
            "Without D-Bus, only root can ask systemd. It has no other input."
        ),
        "ExecStop=-+@BIN@/weft agent hand-over %n": "It asks systemd, and becomes weft before it calls the agent.",
        'ExecStop=-+/bin/sh -c \'systemctl list-jobs --no-legend %n | grep -q " restart " && kill -s URG '
        '"$$MAINPID" 2>/dev/null || exit 0; for i in $$(seq 100); do [ -d "/proc/$$MAINPID" ] || break; '
        "sleep 0.05; done'": "It asks systemd. The agent can name only a process of its unit, which gets a signal.",
    },
    "weft-backup.service": {
        "ExecStartPre=+/usr/bin/install -d -m 0700 /var/backups/weft": "It makes a folder of root in another.",
        "ExecStart=@BIN@/weft backup /var/backups/weft --keep 14": (
            "The backups must be root's. It opens the state as the server's account."
        ),
    },
    "weft-containers.service": {
        "ExecStart=@BIN@/weft agent containers": "The runtimes' sockets are root's. It has no capability."
    },
    "weft-drain.service": {
        "ExecStart=/bin/true": "It does nothing.",
        f"ExecStop=-/bin/sh -c '{SHUTDOWN} != stopping ] || exec @BIN@/weft drain --all --shutdown --deadline 10s'": (
            "It asks systemd. It parses the agent's replies, without a network or writable files."
        ),
    },
    "weft-host.service": {
        "ExecStart=@BIN@/weft agent setup": "It writes a sysctl and a fixed drop-in. A request is a number and a flag."
    },
    "weft-server.service": {
        "ExecStartPre=+-@BIN@/weft server chown --user ${USER}": (
            "It changes owners. It follows no link in the state folder, and elsewhere takes only files of weft."
        )
    },
}


def root_lines(unit: str) -> set[str]:
    text = re.sub(r"\\\n\s*", "", unit)
    has_account = re.search(r"(?m)^(User=weft|DynamicUser=yes)", text) and "PermissionsStartOnly" not in text
    return set(re.findall(r"(?m)^Exec\w+=[-@:]*[+!].*" if has_account else r"(?m)^Exec\w+=.*", text))


@pytest.mark.parametrize(
    "unit, expected",
    [
        ("User=weft\nExecStart=-a +b", set()),
        ("User=weft\nExecStop=-+a \\\n  b\nExecReload=!c", {"ExecStop=-+a b", "ExecReload=!c"}),
        ("User=root\nExecStart=a", {"ExecStart=a"}),
        ("ExecStart=a", {"ExecStart=a"}),
    ],
)
def test_the_pattern(unit, expected):
    assert root_lines(unit) == expected


def test_each_line_that_runs_as_root_has_a_reason():
    found = {(file.name, line) for file in UNITS.iterdir() if file.is_file() for line in root_lines(file.read_text())}
    assert found == {(name, line) for name, lines in REASONS.items() for line, reason in lines.items() if reason}
