#!/bin/bash
# make check: everything that a change has to pass. With --long, what make check-long adds.
# It stops at the first step that fails, and shows the output of that step.
set -u
cd "$(dirname "$0")/.."
export PYTHONDONTWRITEBYTECODE=1
start=$SECONDS
log=$(mktemp)
left_out=$(mktemp)
first=$(mktemp)
good=$(mktemp)
slowest=$(mktemp)
background_log=$(mktemp)
background=
trap '[ -z "$background" ] || kill -- "-$background" 2>/dev/null
      rm -f "$log" "$left_out" "$first" "$good" "$slowest" "$background_log"' EXIT

step() { # step NAME COMMAND...
    local name=$1 began=$SECONDS
    shift
    printf '%-36s' "$name"
    if "$@" >"$log" 2>&1; then
        printf 'ok  %3d s\n' $((SECONDS - began))
        sed -n "s/^slowest: /  /p" "$log" | head -n 4 >>"$slowest"
    else
        printf 'FAILED\n\n'
        tail -n 200 "$log" | cut -c 1-400
        printf '\ncheck: what failed, in short:\n'
        grep -a -B 20 '^replay: ' "$log" | cut -c 1-300 | tail -n 42
        grep -aE '^(FAILED|ERROR|E  +|\[  (FAILED|ERROR) )|: (fatal )?error: |ERROR: .*Sanitizer' "$log" | cut -c 1-300 | tail -n 40
        printf '\ncheck: FAILED at "%s": %s\n' "$name" "$*"
        exit 1
    fi
}

# Compilers, linters and simulations do not mind being slow, so they get the CPU time that end-to-end tests leave.
# Where the scheduler groups processes by session, the priority of the group counts.
start_in_background() { # COMMAND
    setsid nice -n 19 bash -c "{ echo 19 >/proc/self/autogroup; } 2>/dev/null; $1" >"$background_log" 2>&1 &
    background=$!
}

await_background() {
    local code=0
    wait "$background" || code=$?
    background=
    cat "$background_log"
    return $code
}

passed() { # the number of cmocka tests that passed in the last step
    sed -n 's/.*PASSED  \] \([0-9]*\) test(s).*/\1/p' "$log" | awk '{n += $1} END {print n + 0}'
}

# The names of the tests that pass go to $good, all else to the standard output.
pytest() { # ARGUMENT...
    /usr/bin/python3 -m pytest -q -p no:cacheprovider --tb=short --strict-markers -rpsfE "$@" 2>&1 |
        awk -v good="$good" '/^PASSED / { print >>good; next } { print }'
    return "${PIPESTATUS[0]}"
}

# Test files run side by side, since they mostly wait. A busy machine stalls real clocks and kernels, so a file with a
# failure runs once more, alone and from its start: its tests share a mesh, in which the failed one has left its traces.
# More than two such files, or more than two failed tests, are a failure.
with_second_run() { # PATH...
    local code files
    pytest -n "${workers:-4}" --dist loadfile --durations=20 "$@" >"$first"
    code=$?
    mapfile -t files < <(sed -nE 's/^(FAILED|ERROR) (test\/e2e\/[^: ]+\.py).*/\2/p' "$first" | sort -u)
    if [ "$code" != 1 ] || [ "${#files[@]}" = 0 ] || [ "${#files[@]}" -gt 2 ] ||
        [ "$(grep -ac '^FAILED test/' "$first")" -gt 2 ]; then
        cat "$first"
        return "$code"
    fi
    repeated=("${files[@]}")
    pytest "${files[@]}" && return
    sed -nE 's/^(FAILED|ERROR) (test\/.*)/\1 in the first run: \2/p' "$first"
    return 1
}

end_to_end() { # PATH...
    repeated=()
    step "end to end, in network namespaces" with_second_run "$@"
    e2e=$(sort -u "$good" | wc -l)
    summary="$e2e passed"
    sed -n 's/^SKIPPED \[[0-9]*\] [^ ]* //p' "$first" >>"$left_out"
    grep -a '^figure: ' "$first"
    sed -nE 's/^([0-9.]+)s (call|setup|teardown) +/  \1 s, \2: /p' "$first" >>"$slowest"
    if [ "${#repeated[@]}" -gt 0 ]; then
        summary="$summary, of which $(grep -acE '^(FAILED|ERROR) test/' "$first") only in a second run"
        grep -aE '^(_+ .* _+$|test/[^ ]*: in |E  +)' "$first" | cut -c 1-400 | head -n 60
        sed -nE 's/^(FAILED|ERROR) (test\/[^ ]*).*/check: needed a second run: \2/p' "$first"
    fi
}

# CI installs all programs, so there a test may be skipped only for want of the corpus.
finish() { # PASSED TEXT
    echo "check: the slowest tests:"
    cat "$slowest"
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
    export CHECK_LONG=1 ACME=long CONSOLE=long GOSSIP=long GRPC_XDS=long WASM=long MOVING_IN=all
    # These build releases and emulate machines, which miss their deadlines unless each has a core.
    busy=(test/e2e/test_{dist,guests,kernels,processors}.py)
    start_in_background "make -s $jobs MODE=tsan unit-programs && make -s $jobs MODE=fuzz CC=clang fuzz-programs"
    CI=true end_to_end test/e2e "${busy[@]/#/--ignore=}"
    step "builds with TSan and libFuzzer" await_background
    CI=true workers=$(nproc) end_to_end "${busy[@]}"
    unset CHECK_LONG ACME CONSOLE GOSSIP GRPC_XDS WASM MOVING_IN
    step "unit tests under TSan" make -s "$jobs" tsan
    units=$(passed)
    step "soak under TSan" make -s "$jobs" soak
    step "mutants" make -s "$jobs" mutants
    step "fuzzers" make -s "$jobs" fuzz
    step "with mbedTLS 4" test/mbedtls4.sh
    finish $((units + e2e)) "$units unit tests under TSan, soak, mutants, fuzzers"
fi

step "layers" make -s layers
step "unit tests, fuzz corpora" make -s "$jobs" unit
units=$(passed)
sed -n 's/^skipped: //p' "$log" >>"$left_out"
step "objects of the other tests" make -s "$jobs" test-objects
start_in_background "make -s $jobs lint && make -s $jobs MODE=asan unit-programs stories"
step "stories of streams under chaos" make -s "$jobs" stories
stories=$(passed)
end_to_end test/e2e
step "lint, stories under ASan and UBSan" await_background
sed -n 's/^skipped: //p' "$log" >>"$left_out"
step "unit tests under ASan and UBSan" make -s "$jobs" asan
finish $((units + stories + e2e)) "$units unit tests and $stories stories, twice (plain, ASan+UBSan)"
