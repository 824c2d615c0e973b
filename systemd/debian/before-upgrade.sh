# shellcheck shell=sh
# before-upgrade.sh [PROGRAM [RELEASE SOCKET]] - says why this release must not replace the installed one yet, and then
# fails. It is a part of the packages' preinst and of the program, because it runs before any file is unpacked.
# rpm expands macros in it, so it has no percent sign.
weft=${1:-$(PATH=/usr/local/bin:/usr/bin command -v weft || :)}
release=${2:-$("$weft" version 2>/dev/null | cut -d ' ' -f 2)}
config=${WEFT_CONFIG_DIR:-/etc/weft}
state=${WEFT_STATE_DIR:-/var/lib/weft}/agent/state.json

setting() { # FILE KEY; the file may be in UTF-16
    tr -cd '\11\12\40-\176' <"$1" | sed -n "s/^[[:blank:]]*$2[[:blank:]]*[=:][[:blank:]\"]*\([[:alnum:].]*\).*/\1/p" | tail -n 1
}

is_low() { # LEVEL; 0.7 and 0.8 are equal
    [ "$1" != 0.7 ] && [ "$1" != 0.8 ]
}

check_server() { # [SOCKET]
    status=$(WEFT_CONTEXT=local timeout 20 "$weft" status -o json ${1:+--socket "$1"} 2>/dev/null | grep '"hostCount"' || :)
    running=$(echo "$status" | grep -o '"compatibilityLevel":"[^"]*' | cut -d '"' -f 4)
    level=$(setting "$config/server.ini" compatibility_level)
    if [ -z "$level" ]; then
        echo "- $config/server.ini has no compatibility_level, which means 0.1."
    elif is_low "$level"; then
        echo "- $config/server.ini has compatibility_level = $level."
    elif [ -n "$running" ] && is_low "$running"; then
        echo "- The server still runs with compatibility level $running."
    fi
    for key in harden_gateways direct_grpc resilient_defaults separate_cluster_local; do
        setting "$config/server.ini" $key | grep -iE '^(false|off|no)$' | sed "s|.*|- $config/server.ini has $key = &.|"
    done
    older=$(echo "$status" | grep -oE '"(server|name|version)":"[^"]*' | grep -B 1 '^"version":"0\.[1-7]\.' |
        grep -E '^"(server|name)"' | cut -d '"' -f 4 | sort -u | head -n 10 | paste -s -d ' ' -)
    [ -z "$older" ] || echo "- A release before 0.8.0 runs on: $older"
}

check_agent() {
    [ ! -r "$config/agent.ini" ] || level=$(setting "$config/agent.ini" compatibility_level)
    if [ -n "$level" ] && is_low "$level"; then
        echo "- $config/agent.ini has compatibility_level = $level."
    fi
    if [ -r "$state" ] && grep -q '^"mesh":' "$state" &&
        [ "$(grep '^"mesh":' "$state" | grep -o '"behaviours":\[[^]]*' | tr , '\n' | wc -l)" -lt 46 ]; then
        echo "- The agent's mesh has a lower compatibility level than 0.8, or turns a part of it off."
    fi
}

lacks_balancers() {
    [ -r "$state" ] && ! grep -q '"trustedProxies":\["\|"proxyProtocol":{}' "$state" || return 1
    for file in "$config"/services.d/*.ini; do
        [ -r "$file" ] && setting "$file" proxy_protocol | grep -qiE '^(true|on|yes)$' && return
    done
    return 1
}

lacks_units() { # [SOCKET]
    for file in "$config"/services.d/*.ini; do
        [ -r "$file" ] && [ -n "$(setting "$file" unit)" ] || continue
        WEFT_CONTEXT=local timeout 20 "$weft" status -o json ${1:+--socket "$1"} 2>/dev/null | grep -q '"unit-unidentified"'
        return
    done
    return 1
}

case $release in
0.[1-7].*) reasons="- This machine has release $release." ;;
0.8.*) reasons=$([ ! -r "$config/server.ini" ] || check_server "${3:-}"; level=; check_agent) ;;
*) reasons= ;;
esac
[ -z "$reasons" ] || {
    cat <<END
This release of weft cannot be installed yet:
$reasons
It has no compatibility levels, and always behaves as level 0.8 does. That can open ports and stop
calls, so first raise the level with release 0.8.0, where you can lower it again:
1. Upgrade all servers and hosts to 0.8.0.
2. On a server, weft status lists what the level changes. Besides, members can then call a service
   whose program listens only on loopback, even without "address".
3. In server.ini, set compatibility_level = 0.8, and remove harden_gateways, direct_grpc,
   resilient_defaults and separate_cluster_local. With several servers, also raise settings_serial.
   A standalone agent has these keys in agent.ini.
4. Restart the servers, and then the agents.
END
    exit 1
}
case $release in
0.8.*) ! lacks_balancers || {
    cat <<END
This release of weft cannot be installed yet:
- A gateway of this machine has proxy_protocol, which is now taken only from listed peers.
List its load balancer in defaultConfig.gatewayTopology.trustedProxies of the MeshConfig first.
END
    exit 1
} ;;
esac
case $release in
0.8.*) ! lacks_units "${3:-}" || {
    cat <<END
This release of weft cannot be installed yet:
- weft status has the problem unit-unidentified. Calls that may be those of such a unit are now refused.
Replace "unit" by "run_as" in services.d first.
END
    exit 1
} ;;
esac
