#!/bin/sh
# Runs in /test of a machine of test_distributions.py, beside weft.deb. The machine gets server and agent by their units. A second host,
# in a network namespace, calls its service while the agent restarts. The last lines are facts for test_distributions.py.
set -eux
trap 'journalctl --no-pager -n 40 -u weft-agent; tail -n 20 other.log' EXIT

await() { # COMMAND...
    tries=300
    until "$@"; do
        tries=$((tries - 1))
        [ $tries -gt 0 ]
        sleep 2 # under emulation, each try takes much of the one processor
    done
}
other() {
    ip netns exec other env WEFT_STATE_DIR=/test/var WEFT_CONFIG_DIR=/test/etc WEFT_AGENT_SOCKET=/test/agent.sock "$@"
}
calls() { # URL
    curl -sSf --max-time 60 -o /dev/null "$1"
}
count() { # LINES
    [ "$(wc -l <calls.log)" -ge "$1" ]
}

echo "nameserver 10.78.0.9" >/etc/resolv.conf # nobody: names of the mesh need none
ip netns add other
ip link add link0 type veth peer name link0 netns other
ip address add 10.78.0.1/24 dev link0
ip -n other address add 10.78.0.2/24 dev link0
ip link set link0 up
ip -n other link set link0 up
ip -n other link set lo up
dpkg --install weft.deb

# A host that has not joined ends once, and is not started again.
systemctl start weft-agent || true
[ "$(systemctl show -P ActiveState weft-agent) $(systemctl show -P ExecMainStatus weft-agent)" = "failed 66" ]

weft server init --advertise 10.78.0.1:15012 --start >/dev/null
printf '[agent]\nexec_checks = on\nshed_load = off\n' >/etc/weft/agent.ini
cat >/etc/weft/services.d/web.ini <<END
[service web]
port = 8080
protocol = http
check = exec /bin/true
check_timeout = 1m
END
[ ! -e /sys/fs/cgroup/cgroup.procs ] || echo "unit = web" >>/etc/weft/services.d/web.ini
systemd-run --unit web python3 -m http.server -d /test/www 8080
mkdir -p www etc/services.d
weft join --name guest --start "$(weft token create)"
printf '[agent]\nshed_load = off\n' >etc/agent.ini
printf '[service api]\nport = 8080\nprotocol = http\n' >etc/services.d/api.ini
other python3 -m http.server -d www 8080 2>/dev/null &
other weft join --name other "$(weft token create)"
other weft agent run >other.log 2>&1 &
weft apply -f /usr/share/doc/weft/docs/examples/strict.yaml
await calls http://api:8080/
await other curl -sSf --max-time 60 -o /dev/null http://web:8080/

: >calls.log
other sh -c 'until [ -e stop ]; do curl -s --max-time 60 -o /dev/null -w "%{http_code}\n" http://web:8080/; done' >>calls.log &
caller=$!
for _ in 1 2 3; do
    await count $(($(wc -l <calls.log) + 10))
    systemctl restart weft-agent
done
await count $(($(wc -l <calls.log) + 10))
: >stop
wait $caller

weft doctor || true
curl -sS --unix-socket /run/weft/agent.sock http://weft/status >status.json
handed=$(journalctl -u weft-agent | grep -c 'serves until the next one does' || true)
refusals=$({ journalctl -u weft-agent -u weft-server; cat other.log; } | grep -c 'has refused system call\|refused an order' || true)
systemctl stop weft-agent
if other curl -s --max-time 5 http://10.78.0.1:8080/; then exit 1; fi
dpkg --purge weft
rules=$({ nft list ruleset; iptables-save; } | grep -ci weft || true)
trap - EXIT
set +x
python3 - <<END
import json
status, calls = json.load(open("status.json")), open("calls.log").read().split()
print("facts:", json.dumps({"capture": status["captureBackend"], "problems": status["problemCodes"], "handed over": $handed,
                            "statuses": sorted(set(calls)), "rules left": $rules, "refusals": $refusals,
                            "confinement": [status["confinement"][part]["state"] for part in ("netAdmin", "filter")]}))
END
