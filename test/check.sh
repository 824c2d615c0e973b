#!/bin/bash
# make check: everything that a change has to pass. With --long, what make check-long adds.
# It stops at the first step that fails, and shows the output of that step.
set -u
cd "$(dirname "$0")/.."
export PYTHONDONTWRITEBYTECODE=1
start=$SECONDS
log=$(mktemp)
left_out=$(mktemp)
trap 'rm -f "$log" "$left_out"' EXIT

step() { # step NAME COMMAND...
    local name=$1 began=$SECONDS
    shift
    printf '%-34s' "$name"
    if "$@" >"$log" 2>&1; then
        printf 'ok  %3d s\n' $((SECONDS - began))
    else
        printf 'FAILED\n\n'
        tail -n 200 "$log" | cut -c 1-400
        printf '\ncheck: what failed, in short:\n'
        grep -aE '^(FAILED|ERROR|RERUN|E  +|\[  (FAILED|ERROR) )|: (fatal )?error: |ERROR: .*Sanitizer' "$log" | cut -c 1-300 | tail -n 40
        printf '\ncheck: FAILED at "%s": %s\n' "$name" "$*"
        exit 1
    fi
}

passed() { # the number of cmocka tests that passed in the last step
    sed -n 's/.*PASSED  \] \([0-9]*\) test(s).*/\1/p' "$log" | awk '{n += $1} END {print n + 0}'
}

# A test that fails runs once more, because a busy machine stalls real clocks and kernels. More than two such tests
# are a failure. Test files run side by side, since they mostly wait.
end_to_end() { # PYTEST-ARGUMENT...
    step "end to end, in network namespaces" /usr/bin/python3 -m pytest -q -p no:cacheprovider -n 4 --dist loadfile \
        --reruns 1 --tb=short --strict-markers -rfERs "$@"
    summary=$(tail -n 1 "$log")
    e2e=$(grep -o '[0-9]* passed' <<<"$summary" | cut -d' ' -f1)
    sed -n 's/^SKIPPED \[[0-9]*\] [^ ]* //p' "$log" >>"$left_out"
    grep '^figure: ' "$log"
    if grep -q '^RERUN' "$log"; then
        sed -n '/needed a second run =*$/,/needed a second run, end =*$/p' "$log" | cut -c 1-400
        grep '^RERUN' "$log"
        if [ "$(grep -c '^RERUN' "$log")" -gt 2 ]; then
            echo "check: FAILED: more than two tests needed a second run"
            exit 1
        fi
    fi
}

# CI installs all programs, so there a test may be skipped only for want of the corpus.
finish() { # PASSED TEXT
    sort -u "$left_out" | sed 's/^/check: left out: /'
    if [ "${CI:-}" = true ] && grep -qv '^no corpus' "$left_out"; then
        echo "check: FAILED: tests were skipped"
        exit 1
    fi
    echo "check: all passed: $2; end to end: $summary; $((SECONDS - start)) s in all"
    echo "$1 passed, 0 failed"
    exit 0
}

jobs=-j$(nproc)
# Tests of bridges set its options in their namespaces, which does not load it.
[ -d /proc/sys/net/bridge ] || modprobe br_netfilter

if [ "${1:-}" = --long ]; then
    step "unit tests under TSan" make -s "$jobs" tsan
    units=$(passed)
    step "soak under TSan" make -s "$jobs" soak
    step "fuzzers" make -s "$jobs" fuzz
    step "with mbedTLS 4" test/mbedtls4.sh
    CI=true CHECK_LONG=1 ACME=long CONSOLE=long GOSSIP=long GRPC_XDS=long WASM=long MOVING_IN=all end_to_end test/e2e
    finish $((units + e2e)) "$units unit tests under TSan, soak, fuzzers"
fi

step "layers" make -s layers
step "unit tests, fuzz corpora" make -s "$jobs" unit
units=$(passed)
sed -n 's/^skipped: //p' "$log" >>"$left_out"
step "lint" make -s "$jobs" lint
sed -n 's/^skipped: //p' "$log" >>"$left_out"
step "unit tests under ASan and UBSan" make -s "$jobs" asan
step "stories of streams under chaos" make -s "$jobs" stories
stories=$(passed)
step "stories under ASan and UBSan" make -s "$jobs" MODE=asan stories
end_to_end test/e2e
finish $((units + stories + e2e)) "$units unit tests and $stories stories, twice (plain, ASan+UBSan)"
