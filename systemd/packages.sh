#!/bin/sh
# The packages that building, the demo and the tests need.
#
#   systemd/packages.sh check GROUP...      name the missing ones and fail; changes nothing
#   systemd/packages.sh install GROUP...    install the missing ones; for an ordinary user, with sudo
#
# Both are silent, and need no root, if nothing is missing. On a system without apt, both look for the
# files of build/packages.txt, and print the command for dnf or pacman.
set -eu
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin # missing for ordinary users, and after a plain su
here=$(cd "$(dirname "$0")" && pwd)
LOCK_SECONDS=600 # a new cloud machine runs its own upgrades at first

say() { echo "packages: $*" >&2; }
die() {
    say "$*"
    exit 1
}

members() { # GROUP
    case $1 in
    build)
        echo build-essential bzip2 ca-certificates cmake findutils python3 tar
        "$here/build/libraries.sh" | awk '{ print $2 }'
        ;;
    demo) echo curl iproute2 iptables nftables procps python3 util-linux ;;
    etcd) echo etcd-client etcd-server python3-cryptography ;; # for the demo with three servers
    profile) echo libcmocka-dev ;; # for make GUIDED=1
    docs) echo mkdocs ;;
    package) echo debhelper mkdocs ;;
    dist)
        echo apt-utils createrepo-c debian-archive-keyring gnupg rpm
        [ "$(uname -m)" = aarch64 ] && echo gcc-x86-64-linux-gnu || echo gcc-aarch64-linux-gnu
        ;;
    check) # for make check
        echo clang lld libcmocka-dev valgrind
        echo python3-cryptography python3-h2 python3-pytest python3-yaml
        echo ipset iputils-ping kmod nghttp2-client nghttp2-server openssl sqlite3
        ;;
    test) # what the other groups of CI add
        echo etcd-client etcd-server libjavascriptcoregtk-4.1-0 sslscan
        echo libssl-dev strace libclang-rt-dev clang-tidy clang-tools clang-format-19 black flake8 mypy
        echo openapi-specification python3-jsonschema
        echo dbus git jq lintian mandoc mmdebstrap rpm systemd systemd-container systemd-sysv
        echo chromium fonts-inter haproxy keepalived knot knot-dnsutils pebble prometheus python3-grpcio serf
        echo alertmanager-irc-relay lexicon tinyproxy-bin varnish wireguard-go wireguard-tools
        echo python3-pip
        ;;
    # For make check-long: virtual machines, dnf, and the libraries of earlier releases.
    long) echo cpio dnf e2fsprogs libmnl-dev libnftables-dev patchelf qemu-system-arm qemu-system-x86 qemu-user-static ;;
    sites) echo docker-registry git python3-django skopeo ;; # for make check-long-sites
    deploy) echo default-jdk-headless gunicorn python3-django sudo ;; # for make check-long-deploy
    databases) # for make check-long-databases
        echo patroni postgresql python3-etcd python3-psycopg2 redis-server
        echo default-jdk-headless libhikaricp-java libpostgresql-jdbc-java libslf4j-java
        ;;
    *) die "unknown group $1" ;;
    esac
}

missing() { # PACKAGE...
    installed=$(dpkg-query -W -f '${db:Status-Status} ${Package}\n' "$@" 2>/dev/null | sed -n 's/^installed //p')
    printf '%s\n' "$@" | sort -u | grep -vxF "$installed" | xargs
}

is_present() { # an entry of the second column of build/packages.txt
    # shellcheck disable=SC2086 # CC may be several words
    case $1 in
    -) ;;
    *.h) printf '#if !__has_include(<%s>)\n#error\n#endif\n' "$1" | ${CC:-cc} ${CFLAGS:-} -E -x c - ;;
    *.py) /usr/bin/python3 -B -c "import ${1%.py}" ;;
    *) command -v "$1" ;;
    esac >/dev/null 2>&1
}

check_without_apt() { # PACKAGE...
    for_dnf='' for_pacman='' unknown=''
    for package; do
        # shellcheck disable=SC2046 # the columns of its row
        set -- $(grep "^$package " "$here/build/packages.txt")
        if [ $# = 0 ]; then
            unknown="$unknown $package"
        elif ! is_present "$2"; then
            for_dnf="$for_dnf $3" for_pacman="$for_pacman $4"
        fi
    done
    [ -z "$unknown" ] || say "cannot check these on a system without apt; their names in Debian are:$unknown"
    [ -n "$for_dnf" ] || return 0
    say "some are missing; install them, and repeat the command:"
    if command -v dnf >/dev/null || ! command -v pacman >/dev/null; then
        echo "    ${sudo}dnf install$for_dnf" >&2
        ! grep -qsE '^ID(_LIKE)?=.*rhel' /etc/os-release || say "some of them are in the repositories CRB and EPEL"
    fi
    if ! command -v dnf >/dev/null; then
        echo "    ${sudo}pacman -S --needed$for_pacman" >&2
    fi
    exit 1
}

# apt-get itself waits only for the lock of dpkg, not for those of its lists and archives.
apt_get() {
    deadline=$(($(date +%s) + LOCK_SECONDS))
    waiting=
    until LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -q -y --no-install-recommends -o DPkg::Lock::Timeout=5 \
        -o Dpkg::Options::=--force-confold -o Dpkg::Use-Pty=0 "$@" >"$work/log" 2>&1; do
        if ! grep -qE 'Could not get lock|Unable to acquire the dpkg' "$work/log" || [ "$(date +%s)" -ge $deadline ]; then
            tail -n 15 "$work/log" >&2
            return 1
        fi
        [ -n "$waiting" ] || say "waiting for another apt to finish"
        waiting=1
        sleep 2
    done
}

work=
policy=
prepare_apt() {
    [ -z "$work" ] || return 0
    work=$(mktemp -d)
    trap 'rm -rf "$work" $policy' EXIT
    trap 'exit 130' INT TERM
    # apt downloads as a user of its own, who may have no access to this machine's /tmp.
    chmod 755 "$work"
    mkdir -m 1777 "$work/tmp"
    export TMPDIR="$work/tmp"
    say "reading package lists"
    apt_get update || say "apt-get update failed; using the lists that are there"
    # The services of these packages must not start on a build machine.
    if [ ! -e /usr/sbin/policy-rc.d ]; then
        policy=/usr/sbin/policy-rc.d
        printf '#!/bin/sh\nexit 101\n' >$policy
        chmod 755 $policy
    fi
}

# The machines of the tests install these (test/harness/machine.py). Installed here, they would close or occupy ports.
download_for_tests() {
    folder=$(realpath -m "${DEPS:-build/deps}")/packages
    for p in ufw firewalld nginx; do
        [ -z "$(find "$folder/$p" -name "${p}_*.deb" 2>/dev/null)" ] || continue
        prepare_apt
        say "downloading $p"
        mkdir -p "$folder/$p/partial"
        apt_get --reinstall --download-only -o Dir::Cache::archives="$folder/$p" install "$p" || die "cannot download $p"
    done
}

# Debian's versions of these are too old for the peers of the tests.
require_version() { # NAME VERSION COMMAND...
    name=$1 least=$2
    shift 2
    found=$("$@" 2>/dev/null | grep -oE '[0-9]+(\.[0-9]+)*' | head -n 1)
    [ "$action" = apt-install ] || dpkg --compare-versions "${found:-0}" ge "$least" ||
        die "these tests need $name $least or later in PATH${found:+, and found $found}"
}

action=${1:-}
# apt-install is what sudo runs. Unlike install, it writes nothing into the tree.
case $action in check | install | apt-install) shift ;; *) die "usage: systemd/packages.sh check|install GROUP..." ;; esac
all=$(for group; do members "$group"; done)
sudo=$([ "$(id -u)" = 0 ] || echo "sudo ")
# shellcheck disable=SC2086 # lists of words
if ! command -v dpkg-query >/dev/null || ! command -v apt-get >/dev/null; then
    check_without_apt $all
    exit
fi
# shellcheck disable=SC2086
want=$(missing $all)

if [ -n "$want" ] && [ "$action" = install ] && [ -n "$sudo" ] && command -v sudo >/dev/null; then
    say "using sudo to install these packages, and for nothing else: $want"
    sudo env TLS="${TLS:-}" "$here/packages.sh" apt-install "$@" && exit
fi
if [ -n "$want" ] && { [ "$action" = check ] || [ -n "$sudo" ]; }; then
    say "missing: $want"
    if [ "$action" = check ]; then
        say "install them with 'make build-deps', or as root:"
    else
        say "install them as root, and repeat the command:"
    fi
    die "apt-get update && apt-get install --no-install-recommends $want"
fi
if [ -n "$want" ]; then
    prepare_apt
    say "installing $want"
    # An old keyring cannot verify Debian 13, from which make dist takes a library.
    case " $* " in *" dist "*) want="debian-archive-keyring $want" ;; esac
    # shellcheck disable=SC2086
    apt_get install $want || die "apt-get failed; check its sources and the network, and repeat"
    # The tests start their own servers; those of the packages would listen from the next boot on.
    for pair in alertmanager-irc-relay:alertmanager-irc-relay etcd-server:etcd patroni:patroni \
        postgresql:postgresql redis-server:redis-server; do
        case " $want " in *" ${pair%:*} "*) systemctl --quiet disable "${pair#*:}" 2>/dev/null || true ;; esac
    done
fi

case " $* " in *" test "*)
    require_version Go 1.27 go version
    require_version Java 25 javac --version
    require_version Maven 3.10 mvn --version
    require_version Node.js 26 node --version
    [ "$action" != install ] || [ -n "$sudo" ] || download_for_tests
    ;;
esac
