#!/bin/sh
# Runs like kernel.sh, in a machine with 1 GB where weft is installed: connection tracking, a saved firewall, and a VRF.
set -u

. ./facts.sh

sysctl_of() { # NAME
    cat "/proc/sys/net/netfilter/nf_conntrack_$1"
}
exceeds() { # NAME NUMBER
    [ "$(sysctl_of "$1")" -gt "$2" ]
}
has_problems() { # LIST
    [ "$(status problemCodes)" = "$1" ]
}
is_exempting() {
    nft list tables | grep -q weft-untracked
}
# How many of that number of connections to the port outside the mesh succeed, up to the first that fails.
# Each has a source port of its own, because a port that is used again takes no further entry.
connections() { # COUNT FIRST_PORT
    on stranger python3 - "$1" "$2" <<'END'
import socket, sys
done = 0
try:
    while done < int(sys.argv[1]):
        with socket.create_connection(("10.78.0.1", 9090), 10, ("", int(sys.argv[2]) + done)) as s:
            s.recv(1)
        done += 1
finally:
    print(done)
END
}

echo "nameserver 10.78.0.9" >/etc/resolv.conf # nobody: names of the mesh need none
ip netns add switch # weft would take a bridge of this host for a network of containers
for network in lan:10.78.0 wan:10.79.0; do
    bridge=${network%:*} number=2
    ip -n switch link add "$bridge" up type bridge
    ip -n switch link add "$bridge-guest" master "$bridge" up type veth peer name "$bridge" netns 1
    ip link set "$bridge" up
    for host in member stranger; do
        [ -d $host ] || ip netns add $host
        mkdir -p $host/etc/services.d
        ip -n switch link add "$bridge-$host" master "$bridge" up type veth peer name "$bridge" netns $host
        printf 'link set lo up\nlink set %s up\naddress add %s/24 dev %s\n' "$bridge" "${network#*:}.$number" "$bridge" | ip -n $host -batch -
        number=$((number + 1))
    done
done
ip address add 10.78.0.1/24 dev lan
mkdir www
echo guest >www/index.html
python3 -m http.server -d www 8080 >/dev/null 2>&1 &
python3 -c 'import socket
s = socket.create_server(("", 9090))
while True: s.accept()[0].close()' &

# The firewall needs tracking, so only the higher limit helps.
nft 'add table inet own; add chain inet own input { type filter hook input priority 0; }; add rule inet own input ct state established accept'
sysctl -qw net.netfilter.nf_conntrack_tcp_timeout_time_wait=3000 # this machine is too slow to fill the table otherwise
fact "the kernel's limit" "$(sysctl_of max)"
printf '[agent]\nshed_load = off\n' | tee member/etc/agent.ini >/etc/weft/agent.ini
weft server init --advertise 10.78.0.1:15012 --start >/dev/null
weft join --name guest --service web:8080:http --service inside:8081:http --start "$(weft token create 2>/dev/null)"
join member
await exceeds max 100000
await exceeds buckets 100000
await answers member web:8080 guest
fact "connections with the raised limit" "$(connections 9000 10000)"
fact "entries" "$(sysctl_of count)"
fact "problems with the raised limit" "$(status problemCodes)"

raised=$(sysctl_of max)
sysctl -qw net.netfilter.nf_conntrack_max=8192
fact "problems of a full table" "$(curl -sS --unix-socket /run/weft/agent.sock http://weft/status | grep -o conntrack-full)"
nft delete table inet own
await is_exempting
fact "connections beside a full table" "$(connections 500 20000)"
sysctl -qw net.netfilter.nf_conntrack_max="$raised"

nft list ruleset >saved.nft
fact "the saved rules load" "$(unshare --net nft -f saved.nft 2>&1 && echo yes)"

ip link add blue up type vrf table 10
ip link set wan master blue
ip address add 10.79.0.1/24 dev wan
sysctl -qw net.ipv4.tcp_l3mdev_accept=1
weft apply -f strict.yaml
for backend in nftables iptables; do
    printf '[agent]\nshed_load = off\ncapture = %s\n' $backend >/etc/weft/agent.ini
    systemctl stop weft-agent
    systemctl start weft-agent
    await answers member 10.79.0.1:8080 guest 10
    await answers stranger 10.79.0.1:8080 56 10
    await has_problems "[]"
    fact "in the VRF with $backend, a member and a stranger" "$(get member 10.79.0.1:8080)" "$(get stranger 10.79.0.1:8080)"
done
python3 -c 'import signal, socket
s = socket.socket()
s.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"blue")
s.bind(("", 8081))
s.listen()
signal.pause()' &
await has_problems "['vrf-unreachable']"
fact "a program inside the VRF" "$(status problemCodes)"
journalctl --no-pager -o short-monotonic -u weft-host | tail -n 20
journalctl --no-pager -o short-monotonic -p warning -t weft-agent -t weft-server | tail -n 20
