#!/bin/sh
# test/layers.sh - which directory includes which. Prints "dir -> dir count" and ends with 1 after naming every line that
# includes upwards, or a library's header outside the one file it belongs to (docs/architecture.md, "Layers").
set -u
cd "$(dirname "$0")/.." || exit 2

files=$(find mesh store pki proxy cmd -name '*.[ch]' | sort)

# file names have no blanks: they are words here
grep -nE '^[[:space:]]*#[[:space:]]*include[[:space:]]*["<]' $files /dev/null | awk -F: '
BEGIN {
    # Each directory may include those before it in its own line, and what lies below those.
    layers("mesh/base mesh/expr mesh/schema mesh/kinds mesh/document mesh/snapshot mesh/catalog mesh/compile")
    layers("mesh/base mesh/schema pki cmd/gossip")
    layers("mesh/base mesh/expr mesh/schema mesh/kinds mesh/document mesh/catalog store")
    layers("mesh/base mesh/expr mesh/schema mesh/snapshot pki proxy/wire proxy/wasm proxy/telemetry proxy/worker " \
           "proxy/upstream proxy/http proxy/http/lua proxy/http/filter proxy/downstream proxy")
    layers("mesh pki store proxy/wire proxy/telemetry proxy/http cmd cmd/server") # weft explain judges by the functions of the proxy
    layers("mesh pki proxy cmd cmd/agent/capture cmd/agent")
    layers("mesh proxy/wire cmd cmd/ctl")
    layers("mesh/base proxy/wire cmd/xds")
    may["cmd/envoy"] = " mesh pki proxy/wire proxy/http cmd/xds"
    # The table of commands names those of all three programs.
    may["cmd"] = may["cmd"] " cmd/server cmd/agent cmd/ctl"

    # Headers of libraries, and the files that may see them.
    library["^event2/|^event[.]h$"] = "^mesh/base/loop[.]c$"
    library["^yaml[.]h$"] = "^mesh/base/yaml[.]c$"
    library["^ini[.]h$"] = "^mesh/base/ini[.]c$"
    library["^mbedtls/|^psa/"] = "^pki/|^proxy/wire/tls_(parts[.]h|lean[.]c)$"
    library["^sqlite3[.]h$"] = "^store/sqlite(_[a-z]+)?[.][ch]$"
    library["^nghttp2/"] = "^proxy/wire/http2_parts[.]h$"
    library["^pcre2"] = "^mesh/expr/match[.]c$"
    library["^luajit-2[.]1/"] = "^mesh/expr/script(_string)?[.]c$|^proxy/http/lua/"
    library["^ares"] = "^mesh/base/resolver[.]c$"
    library["^libmnl/|^libnftnl/|^nftables/|^linux/netfilter/nf_?tables|^linux/(rt)?netlink[.]h$"] = \
        "^cmd/agent/(containers|direct|ssh_ports|capture/(nft|routes|firewall))[.]c$|^proxy/(wire/io_peer|worker/owner)[.]c$"
}

function layers(line,  list, n, i, before) {
    n = split(line, list, " ")
    for (i = 1; i <= n; i++) {
        may[list[i]] = may[list[i]] before
        before = before " " list[i]
    }
}

# Is the directory one of the words, or below one of them?
function is_among(dir, words) {
    for (; dir != ""; sub(/\/?[^\/]*$/, "", dir)) {
        if (index(words " ", " " dir " "))
            return 1
    }
    return 0
}

function folder(path) {
    sub(/\/[^\/]*$/, "", path)
    return path
}

function offend(why) {
    printf "%s:%s: %s: %s\n", file, $2, why, target > "/dev/stderr"
    bad = 1
}

function check_own() {
    to = folder(target)
    count[from " -> " to]++
    if (from == to)
        return
    if (!(from in may))
        offend("a directory that test/layers.sh does not know includes")
    else if (!is_among(to, may[from]))
        offend("an include against the layers")
}

function check_library(  pattern, found) {
    for (pattern in library) {
        if (target !~ pattern)
            continue
        found = 1
        if (file ~ library[pattern])
            return
    }
    if (found)
        offend("a library header outside its file")
}

{
    file = $1
    from = folder(file)
    target = $0
    own = target ~ /include[ \t]*"/
    sub(/^[^"<]*["<]/, "", target)
    sub(/[">].*$/, "", target)
    if (own)
        check_own()
    else
        check_library()
}

END {
    for (edge in count)
        printf "%-28s %d\n", edge, count[edge] | "sort"
    close("sort")
    exit bad
}'
