#!/bin/sh
# Runs in /test of a machine of test_kernels.py, beside the program. The machine gets server and agent by their units. Further hosts
# are network namespaces: a member, a stranger, and a real server of IPVS that joins later. Each line "fact: NAME: VALUE" is a result.
set -u

. ./facts.sh

# Weights choose each real server in turn. Round robin would not: a client that is slow to send costs a second connection.
balanced() { # HOST
    for weight in 1 0; do
        ipvsadm -e -t 10.78.0.100:8080 -r 10.78.0.1 -g -w $weight
        ipvsadm -e -t 10.78.0.100:8080 -r 10.78.0.4 -g -w $((1 - weight))
        for _ in 1 2; do get "$1" 10.78.0.100:8080 10; done
    done | uniq | xargs
}
reaches_both() { # HOST
    [ "$(balanced "$1")" = "guest real" ]
}
has_calls() { # COUNT
    [ "$(wc -l <calls)" -ge "$1" ]
}
count_repairs() {
    journalctl -u weft-agent | grep -c "weft's rules in nftables: restoring them"
}
# How often, and over how many milliseconds, a stranger who tries without a pause is served after a flush.
flush_under_calls() {
    on stranger python3 - <<'END'
import socket, subprocess, time
flush = subprocess.Popen(["nsenter", "--net=/proc/1/ns/net", "nft", "flush", "ruleset"])
served, end = [], None
while not end or time.monotonic() < end:
    if not end and flush.poll() is not None:
        end = time.monotonic() + 8
    begun = time.monotonic()
    try:
        with socket.create_connection(("10.78.0.1", 8080), 0.05) as s:
            s.settimeout(2)
            s.sendall(b"GET / HTTP/1.0\r\n\r\n")
            served += [begun] * (b" 200 " in s.recv(99))
    except OSError:
        time.sleep(0.01)
print(len(served), round(1000 * (served[-1] - served[0])) if served else 0)
END
}

fact kernel "$(uname -r)"
if selinuxenabled; then setenforce 1; fi
# SELinux confines ip, which then cannot make or enter namespaces. A copy has another label. The units do not see it.
mkdir bin
cp "$(command -v ip)" bin
PATH=/test/bin:$PATH
echo "nameserver 10.78.0.9" >/etc/resolv.conf # nobody: names of the mesh need none
ip link add lan type bridge
ip address add 10.78.0.1/24 dev lan
ip link set lan up
number=2
for host in member stranger real; do
    mkdir -p $host/etc/services.d
    printf '[agent]\nshed_load = off\n' >$host/etc/agent.ini
    ip netns add $host
    ip link add $host master lan up type veth peer name eth0 netns $host
    printf 'link set lo up\nlink set eth0 up\naddress add 10.78.0.%s/24 dev eth0\n' $number | ip -n $host -batch -
    number=$((number + 1))
done
mkdir www
echo guest >www/index.html
echo real >real/index.html
python3 -m http.server -d www 8080 >/dev/null 2>&1 &
on real python3 -m http.server -d real 8080 >/dev/null 2>&1 &

./weft install >/dev/null
weft server init --advertise 10.78.0.1:15012 --start >/dev/null
cp member/etc/agent.ini /etc/weft
weft join --name guest --service web:8080:http --service gone:9000:tcp --start "$(weft token create 2>/dev/null)"
join member
await answers member web:8080 guest
fact capture "$(status captureBackend)"
fact "by name, by address, a stranger" "$(get member web:8080)" "$(get member 10.78.0.1:8080)" "$(get stranger 10.78.0.1:8080)"
fact "the host calls itself" "$(curl -sS --max-time 30 http://web:8080/)"
fact "a stopped program" "$(get member 10.78.0.1:9000)"

on member nft -f - <<'END'
table inet own {
    set closed { type ipv4_addr; flags interval; elements = { 10.77.0.0/16, 10.78.0.0/30, 10.78.0.128/25 } }
    chain output { type filter hook output priority 0; tcp dport { 81, 8080 } ip daddr @closed drop; }
}
END
await answers member web:8080 22 10
on member nft delete element inet own closed '{ 10.78.0.0/30 }'
await answers member web:8080 guest
on member nft delete table inet own
on member iptables-legacy -A OUTPUT -d 10.78.0.1 -p tcp --dport 8080 -j DROP
await answers member web:8080 22 10
on member iptables-legacy -F OUTPUT
await answers member web:8080 guest

# Direct routing. The director is one of the two real servers.
on real sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2
on real ip address add 10.78.0.100/32 dev lo
ipvsadm -A -t 10.78.0.100:8080 -s rr
ipvsadm -a -t 10.78.0.100:8080 -r 10.78.0.1 -g
ipvsadm -a -t 10.78.0.100:8080 -r 10.78.0.4 -g
ip address add 10.78.0.100/32 dev lan
await sh -c '{ nft list ruleset; iptables-save; } | grep -iq "10.78.0.100.*dnat"'
fact "IPVS, a stranger and a member" "$(balanced stranger)," "$(balanced member)"
printf '[service web]\nport = 8080\nprotocol = http\n' >real/etc/services.d/web.ini
join real
weft apply -f strict.yaml
await reaches_both member
await sh -c '! ip netns exec stranger curl -sf --max-time 5 http://10.78.0.1:8080/'
await sh -c '! ip netns exec stranger curl -sf --max-time 5 http://10.78.0.4:8080/'
fact "IPVS under STRICT" "$(balanced member)"
sysctl -qw net.ipv4.vs.conntrack=1
fact "IPVS with connection tracking" "$(balanced member)"
fact "STRICT, a member" "$(get member 10.78.0.1:8080)"
fact problems "$(status problemCodes)"

: >calls
on member sh -c 'until [ -e stop ]; do curl -sS -m 60 -o /dev/null -w "%{http_code}\n" http://10.78.0.1:8080/; done' >>calls &
caller=$!
for _ in 1 2; do
    await has_calls $(($(wc -l <calls) + 5))
    systemctl restart weft-agent
done
await has_calls $(($(wc -l <calls) + 5))
: >stop
wait $caller
fact "calls during restarts" "$(sort -u calls | xargs)"
fact "handed over" "$(journalctl -u weft-agent | grep -c 'serves until the next one does')"
fact "domain of the agent" "$(tr -d '\0\n' <"/proc/$(systemctl show -P MainPID weft-agent)/attr/current")"

fact "repairs without a cause" "$(count_repairs)"
if [ "$(status captureBackend)" = nftables ]; then
    nft flush table inet weft-guard
    await sh -c 'nft list table inet weft-guard | grep -q reject'
    await count_repairs
fi
fact "served after a flush" "$(flush_under_calls)"
await answers member 10.78.0.1:8080 guest 5
systemctl stop weft-agent
fact "a stranger without an agent" "$(get stranger 10.78.0.1:8080 5)"
fact "served after a flush without an agent" "$(flush_under_calls)"
fact "a stranger after that" "$(get stranger 10.78.0.1:8080 3)"
weft agent release --all
fact released "$(get stranger 10.78.0.1:8080)" "$({ nft list ruleset; iptables-save; } | grep -ci weft)"
fact refusals "$({ journalctl -u weft-agent -u weft-server; cat member/log real/log; } | grep -c 'has refused system call\|refused an order')"
fact SELinux "$(getenforce)"
journalctl --no-pager -o short-monotonic -p warning -t weft-agent -t weft-server | tail -n 20
journalctl --no-pager -o cat --grep 'avc: .*weft' | cut -c -250 | tail -n 20
