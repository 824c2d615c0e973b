#!/bin/sh
# test/smoke.sh - does the installed weft do its main job? Two hosts in network namespaces join a mesh and call each other's service by
# its name, and STRICT keeps plaintext out. For new systems: besides weft it needs iproute2, curl and python3, and root.
set -eu
work=$(mktemp -d)
log=$work/log
jobs=
end() {
    code=$?
    # shellcheck disable=SC2086 # a list of ids
    [ -z "$jobs" ] || kill $jobs 2>/dev/null || true
    wait
    [ $code = 0 ] || { echo "smoke: FAILED, the last lines:"; tail -n 30 "$log"; } >&2
    for host in a b c; do
        ip netns del smoke-$$-$host 2>/dev/null || true
        rm -rf "/etc/netns/smoke-$$-$host"
    done
    rm -rf "$work"
    exit $code
}
trap end EXIT
trap 'exit 130' INT TERM

enter() { # HOST COMMAND...: with folders of its own, in place of this shell, so that its id is that of the command
    host=$1
    shift
    exec ip netns exec "smoke-$$-$host" env WEFT_STATE_DIR="$work/$host/var" WEFT_CONFIG_DIR="$work/$host/etc" \
        WEFT_SOCKET="$work/$host/api.sock" WEFT_AGENT_SOCKET="$work/$host/agent.sock" "$@"
}
on() { # HOST COMMAND...
    (enter "$@")
}
start() { # HOST COMMAND...
    enter "$@" >>"$log" 2>&1 </dev/null &
    jobs="$jobs $!"
}
until_it_works() { # COMMAND...
    tries=600
    until "$@" >>"$log" 2>&1; do
        tries=$((tries - 1))
        [ $tries -gt 0 ] || { echo "smoke: in vain: $*" >&2; return 1; }
        sleep 0.1
    done
}

for host in a b c; do
    mkdir -p "$work/$host/etc/services.d" "$work/$host/var" "/etc/netns/smoke-$$-$host"
    echo "nameserver 10.78.0.9" >"/etc/netns/smoke-$$-$host/resolv.conf" # nobody: names of the mesh need none
    ip netns add "smoke-$$-$host"
    ip -n "smoke-$$-$host" link set lo up
done
ip link add eth0 netns smoke-$$-a type veth peer name eth0 netns smoke-$$-b
ip -n smoke-$$-a addr add 10.78.0.1/24 dev eth0
ip -n smoke-$$-b addr add 10.78.0.2/24 dev eth0
ip -n smoke-$$-a link set eth0 up
ip -n smoke-$$-b link set eth0 up
# c is no member.
ip link add eth1 netns smoke-$$-b type veth peer name eth0 netns smoke-$$-c
ip -n smoke-$$-b addr add 10.78.1.2/24 dev eth1
ip -n smoke-$$-c addr add 10.78.1.3/24 dev eth0
ip -n smoke-$$-b link set eth1 up
ip -n smoke-$$-c link set eth0 up

on a weft server init --advertise 10.78.0.1:15012 >>"$log" 2>&1
start a weft server run
until_it_works on a weft status
printf '[service web]\nport = 8080\nprotocol = http\n' >"$work/b/etc/services.d/web.ini"
echo "hello from b" >"$work/b/index.html"
start b python3 -m http.server -d "$work/b" 8080
for host in a b; do
    token=$(on a weft token create 2>>"$log" | grep -o 'weft1\.[^ ]*' | head -n 1)
    on $host weft join --name "host-$host" "$token" >>"$log" 2>&1
    start "$host" weft agent run
done
until_it_works on a curl -sSf --max-time 5 -o "$work/answer" http://web:8080/index.html
grep -q "hello from b" "$work/answer"
plaintext() {
    on c curl -s --max-time 5 http://10.78.1.2:8080/index.html | grep -q "hello from b"
}
refused() {
    ! plaintext
}
until_it_works plaintext
cat >"$work/strict.yaml" <<END
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: istio-system}
spec: {mtls: {mode: STRICT}}
END
on a weft apply -f "$work/strict.yaml" >>"$log"
until_it_works refused
on a curl -sSf --max-time 5 http://web:8080/index.html | grep -q "hello from b"
if grep 'has refused system call\|refused an order' "$log"; then exit 1; fi
on b weft doctor | grep 'CAP_NET_ADMIN\|system calls'
echo "smoke: ok: $(weft version) on $(. /etc/os-release && echo "$PRETTY_NAME")"
