#!/bin/bash
# make bench: weft beside other proxies on the same work, in one run; about two hours. Installs what it compares with.
# BENCH_ROUNDS, BENCH_SECONDS, BENCH_ONLY="rps idle ..." choose; BENCH_NICE=-10 goes ahead of other work (for latency). Tables and raw results go to build/bench; rows that are
# not run again keep theirs, and the summary at the end is of all of them.
# BENCH_ONLY=manual runs what figures.py needs, in half an hour. Its results replace those in build/bench/manual.
set -u
cd "$(dirname "$0")" || exit 1
rounds=${BENCH_ROUNDS:-9} seconds=${BENCH_SECONDS:-1} out=../../build/bench
joined=(--rounds $((100 * rounds * seconds / 9))) quiet=()
if [ "${BENCH_ONLY:-}" = manual ]; then
    BENCH_ONLY="joined quiet edge edge-rsa openssl-edge scale wasm lua load" rounds=${BENCH_ROUNDS:-5} out=$out/manual
    joined=(manual --rounds $((12 * rounds)) --seconds 1240
        --only copy,no-capture,envoy-istio,envoy-tuned,haproxy,haproxy-tuned,haproxy-headers,haproxy-firewall)
    quiet=(--seconds $((12 * rounds)) nftables)
    export CHANGES=${CHANGES:-$rounds} # of the row load
    rm -rf "$out"
fi
few=$(((rounds + 2) / 3)) # for rows with long rounds
peers="conntrack curl haproxy nginx libnginx-mod-stream nghttp2-client wrk mmdebstrap nftables python3-grpcio python3-h2 python3-pip libjavascriptcoregtk-4.1-0 default-jdk-headless"
missing=$(dpkg-query -W -f '${Package} ${db:Status-Status}\n' $peers 2>/dev/null | awk '$2 == "installed" {print $1}' |
    sort | comm -13 - <(printf '%s\n' $peers | sort))
if [ -n "$missing" ]; then
    [ "$(id -u)" = 0 ] || { echo "bench: install first: $missing"; exit 1; }
    # Their services must not start here.
    [ -e /usr/sbin/policy-rc.d ] || { printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d; trap 'rm -f /usr/sbin/policy-rc.d' EXIT; }
    # shellcheck disable=SC2086
    DEBIAN_FRONTEND=noninteractive apt-get -q=2 -y --no-install-recommends install $missing >/dev/null || exit 1
fi
mkdir -p "$out"
port=22000 failed=0 before=() rows=()
row() { # row NAME SCENARIO ARGUMENT...
    local name=$1
    shift
    rows+=("$name")
    [ -z "${BENCH_ONLY:-}" ] || [[ " $BENCH_ONLY " == *" $name "* ]] || return 0
    port=$((port + 150))
    echo "== $name"
    rm -f "$out/$name.jsonl"
    BENCH_PORT=$port "${before[@]}" ./run "$@" --json "$out/$name.jsonl" 2>"$out/$name.err" | tee "$out/$name.txt"
    [ "${PIPESTATUS[0]}" -eq 0 ] || { echo "bench: $name failed:"; tail -5 "$out/$name.err"; failed=1; }
}
if [ -z "${BENCH_ONLY:-}" ] || [[ " $BENCH_ONLY " == *" joined "* ]]; then
    echo "== joined"
    ./joined.py "${joined[@]}" --release trixie --before-commit "${LAST_RELEASE:?make bench sets it}" \
        --openssl "$(realpath ../../build/release-openssl/weft)" | tee "$out/joined.txt"
    [ "${PIPESTATUS[0]}" -eq 0 ] || failed=1
fi
if [ -z "${BENCH_ONLY:-}" ] || [[ " $BENCH_ONLY " == *" links "* ]]; then
    echo "== links"
    nice -n "${BENCH_NICE:-0}" ./links.py --control --seconds $((20 * seconds)) | tee "$out/links.md"
    [ "${PIPESTATUS[0]}" -eq 0 ] || failed=1
fi
if [ -z "${BENCH_ONLY:-}" ] || [[ " $BENCH_ONLY " == *" sick "* ]]; then
    echo "== sick"
    for name in sick sick_quiet sick_healthy; do
        nice -n "${BENCH_NICE:-0}" "./$name.py" | tee "$out/${name/_/-}.md"
        [ "${PIPESTATUS[0]}" -eq 0 ] || failed=1
    done
fi
for name in quiet housekeeping consul growth; do
    [ -z "${BENCH_ONLY:-}" ] || [[ " $BENCH_ONLY " == *" $name "* ]] || continue
    echo "== $name"
    [ "$name" = quiet ] || quiet=()
    "./$name.py" "${quiet[@]}" | tee "$out/$name.md"
    [ "${PIPESTATUS[0]}" -eq 0 ] || failed=1
done
tls13="haproxy nginx weft"
tls12="haproxy@tls12 nginx@tls12 weft@tls12"
nice="--nice ${BENCH_NICE:-0}"
t="--rounds $rounds --dur $seconds $nice"
# shellcheck disable=SC2086
{
    row rps rps $tls13 $t
    row rps-tls12 rps $tls12 $t
    row rps-two rps $tls12 $t --workers 2
    row rps-log rps haproxy@tls12,accesslog nginx@tls12,accesslog weft@tls12,accesslog $t
    row observed rps weft@tls12 weft@tls12,accesslog,traces $t
    row policies rps weft@tls12 weft@tls12,policies weft@tls12,policies,teams weft@tls12,policies,tokens $t --header "Authorization: Bearer $(cat policies/token)"
    row hop hop $tls13 direct $t
    row wasm hop weft weft@wasm $t
    row lua hop weft weft@lua $t
    row h2 h2 $tls12 $t
    row edge edge $tls13 $t
    row edge-tls12 edge $tls12 $t
    BENCH_RSA=1 row edge-rsa edge nginx haproxy weft $t --certs "$(realpath "$out")/certs-rsa"
    row openssl-edge edge weft weft@openssl $t
    BENCH_RSA=1 row openssl-rsa edge nginx weft@openssl $t --certs "$(realpath "$out")/certs-rsa"
    row openssl-idle idle haproxy@tls12 weft@tls12,openssl --rounds 1 --modes tcp-resume,http --counts 1000
    row crowd crowd $tls12 $t --conns 100
    row mixed mixed $tls12 $t
    row latency latency direct $tls12 $t --rates 1000 --latconns 16
    row handshake handshake $tls13 $t
    row resume handshake-resume $tls12 $t
    row bulk bulk $tls12 $t
    row bulk-http bulk-http $tls12 $t
    row bulk-plain bulk-plain $tls13 $t
    row idle idle $tls12 --rounds 1 --modes tcp-resume,http --counts 1000,9000
    [ "$(id -u)" != 0 ] || before=(env -u BENCH_PORT ./in-netns) # an agent of a mesh captures; its ports are fixed
    row memory memory $tls13 $([ "$(id -u)" != 0 ] || echo weft@member) --rounds 1
    before=()
    row scale scale $tls13 --rounds "$few" --dur 2 --routes 1000,10000 --reload $nice
    row push push $tls13 --rounds "$few" --dur 16 --rates 1000 --routes 10000 $nice
}
if [ -z "${BENCH_ONLY:-}" ] || [[ " $BENCH_ONLY " == *" load "* ]]; then
    echo "== load"
    ../load/run | tee "$out/load.txt"
    [ "${PIPESTATUS[0]}" -eq 0 ] || failed=1
fi
files=()
for r in "${rows[@]}"; do
    [ -s "$out/$r.jsonl" ] && files+=("$out/$r.jsonl")
done
[ ${#files[@]} -eq 0 ] || { echo; ./report --summary "${files[@]}" | tee "$out/summary.md"; }
exit $failed
