# shellcheck shell=sh
# Functions for the scripts that run in a machine of test_kernels.py.

fact() { # NAME VALUE...
    name=$1
    shift
    echo "$(seconds) s, fact: $name: $*"
}
seconds() {
    cut -d . -f 1 /proc/uptime
}
await() { # COMMAND...
    end=$(($(seconds) + 120))
    while [ "$(seconds)" -lt $end ]; do
        "$@" >/dev/null 2>&1 && return
        sleep 1
    done
    fact "in vain" "$*"
    tail -n 15 member/log real/log
    journalctl --no-pager -o cat -n 15 -u weft-agent
}
on() { # HOST COMMAND...
    at=/test/$1
    shift
    ip netns exec "${at##*/}" env WEFT_STATE_DIR="$at/var" WEFT_CONFIG_DIR="$at/etc" WEFT_AGENT_SOCKET="$at/agent.sock" "$@"
}
get() { # HOST ADDRESS [SECONDS]: the name of the host that answers, or curl's exit code
    on "$1" curl -sf --max-time "${3:-30}" "http://$2/" || echo $?
}
answers() { # HOST ADDRESS ANSWER [SECONDS]
    [ "$(get "$1" "$2" "${4:-30}")" = "$3" ]
}
join() { # HOST
    on "$1" weft join --name "$1" "$(weft token create --service web 2>/dev/null)" >/dev/null
    on "$1" weft agent run >"$1/log" 2>&1 &
}
status() { # MEMBER
    curl -sS --unix-socket /run/weft/agent.sock http://weft/status | python3 -c "import json, sys; print(json.load(sys.stdin)['$1'])"
}
