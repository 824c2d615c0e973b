#!/bin/bash
# make fresh: a clone of this tree and the README's two commands, in newly made Debian roots that hold nothing but git and make; then
# package and tarball, each in a root of its own. Whatever was installed, test/smoke.sh runs a mesh with it.
#
#   FRESH="bookworm trixie" test/fresh.sh      which releases (both is the default); needs root and debootstrap
#   FRESH_AS=container test/fresh.sh           which rows: root, user (with sudo, in a path with a space), container; all by default
#   FRESH_TESTS=no test/fresh.sh               without make check
#   FRESH_KEEP=1 test/fresh.sh                 keeps the root in which a step failed
#   test/fresh.sh --in trixie "make -k lint"   updates the clone in that root and runs a command there; ONLINE=1 gives it the network
#
# What this shows and `make check` cannot: a package that systemd/packages.sh forgets, a tool that is only on the developer's machine,
# another release's compiler, libraries and python. Each root is unpacked from a tarball that is made once
# (build/fresh/SUITE.tar, remove it to make it anew), lives in mount and process namespaces of its own and is deleted at
# the end: whatever happens, no mount and no process stays. What installs packages reaches nothing but the Debian mirrors,
# whose names alone resolve; all else runs without any network.
# A log per release and row: build/fresh/SUITE-ROW.log.
set -eu
cd "$(dirname "$0")/.."
cache=$PWD/build/fresh
LIMIT=${FRESH_LIMIT:-7200} # seconds for one step

die() {
    echo "fresh: $*" >&2
    exit 1
}

# Lines "SUITE HOST URI" of the machine's own Debian mirrors. The roots use the same ones.
mirror_of() { # LABEL
    # shellcheck disable=SC2016 # apt expands them
    apt-get indextargets --format '$(LABEL)|$(COMPONENT)|$(REPO_URI)' 'Created-By: Packages' |
        awk -F'|' -v label="$1" '$1 == label && $2 == "main" { print $3; exit }'
}

base() { # SUITE: makes its tarball
    local suite=$1 root=$cache/$1.base
    [ ! -s "$cache/$suite.tar" ] || return 0
    echo "fresh: $suite: making the base system, once"
    rm -rf "$root"
    debootstrap --variant=minbase --include=git,make "$suite" "$root" "$mirror" >"$cache/$suite.bootstrap.log" 2>&1 || {
        tail -n 20 "$cache/$suite.bootstrap.log" >&2
        die "debootstrap of $suite failed, see $cache/$suite.bootstrap.log"
    }
    {
        echo "deb $mirror $suite main"
        echo "deb $mirror $suite-updates main"
        [ -z "$security" ] || echo "deb $security $suite-security main"
    } >"$root/etc/apt/sources.list"
    rm -f "$root"/var/cache/apt/archives/*.deb
    tar -C "$root" -cf "$cache/$suite.tar.new" .
    mv "$cache/$suite.tar.new" "$cache/$suite.tar"
    rm -rf "$root"
}

# Runs as the first process of its namespaces. "/" of the root has to be a mount point, or nothing in it may be remounted.
inside() { # ROOT SUITE COMMAND
    local root=$1 suite=$2
    [ -n "${ONLINE:-}" ] || ip link set lo up
    mount --bind "$root" "$root"
    mount -t proc proc "$root/proc"
    mount -t sysfs sysfs "$root/sys"
    if [ -d /sys/fs/cgroup ]; then
        mount --rbind /sys/fs/cgroup "$root/sys/fs/cgroup"
    fi
    mount --rbind /dev "$root/dev"
    mount -t tmpfs tmpfs "$root/run"
    mount -t tmpfs tmpfs "$root/tmp"
    mkdir -p "$cache/$suite.debs/partial"
    mount --bind "$cache/$suite.debs" "$root/var/cache/apt/archives"
    # apt would delete the packages after the install; kept, the next run need not fetch them.
    echo 'Binary::apt::APT::Keep-Downloaded-Packages "true"; APT::Keep-Downloaded-Packages "true";' \
        >"$root/etc/apt/apt.conf.d/keep"
    rm -f "$root/etc/apt/apt.conf.d/docker-clean"
    echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/fresh" # the root does not outlive the run
    # Not chroot, after which the kernel refuses user namespaces; units with PrivateUsers= need them.
    cd "$root"
    pivot_root . mnt
    umount --lazy /mnt
    exec /usr/bin/env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root TERM=dumb \
        /bin/sh -c "cd /src && $3"
}

run() { # SUITE COMMAND; with ONLINE=1 the network is that of this machine
    local net=--net
    [ -z "${ONLINE:-}" ] || net=
    nice timeout -k 30 "$LIMIT" unshare --mount --propagation private --pid --fork --kill-child $net "$0" --inside \
        "$cache/$1.root" "$1" "$2" </dev/null
}

remove_root() { # SUITE
    rm -rf --one-file-system "$cache/$1.root"
}

resolve() { # SUITE URI...: enters their hosts into the root's /etc/hosts
    local uri host
    for uri in "${@:2}"; do
        host=${uri#*://}
        host=${host%%[/:]*}
        getent ahosts "$host" | awk -v h="$host" '$2 == "STREAM" { print $1, h }'
    done >>"$cache/$1.root/etc/hosts"
}

new_root() { # SUITE: with an empty /src
    local root=$cache/$1.root
    remove_root "$1"
    mkdir -p "$root"
    tar -C "$root" -xf "$cache/$1.tar"
    : >"$root/etc/resolv.conf"
    echo "127.0.0.1 localhost $(hostname)" >"$root/etc/hosts"
    resolve "$1" "$mirror" ${security:+"$security"}
    # This machine may be behind a proxy that has a CA of its own.
    [ ! -d /usr/local/share/ca-certificates ] || cp -rL /usr/local/share/ca-certificates "$root/usr/local/share"
    mkdir "$root/src"
}

step() { # SUITE NAME COMMAND
    local suite=$1 log=$cache/$1-$row.log began=$SECONDS
    printf 'fresh: %-9s %-10s %-18s ' "$suite" "$row" "$2"
    if ! run "$suite" "$3" >>"$log" 2>&1; then
        echo "FAILED, see $log"
        tail -n 40 "$log"
        return 1
    fi
    # Packages of Debian 12 have their units in /lib, a folder that no package of Debian 13 claims.
    if grep -n ' warning:' "$log" | grep -vF "while removing weft, directory '/lib/systemd/system' not empty"; then
        echo "FAILED: there is a warning, see $log"
        return 1
    fi
    printf 'ok %4d s   %s\n' $((SECONDS - began)) "$(tail -n 1 "$log")"
}

# A repository with the tree as it stands, what is not committed included.
repository() { # FOLDER
    local index=$cache/index tree
    rm -f "$index"
    GIT_INDEX_FILE=$index git add --all
    tree=$(GIT_INDEX_FILE=$index git write-tree)
    rm -f "$index"
    [ -d "$1" ] || git init -q --bare --initial-branch=main "$1"
    git push -q --force "$1" "$(echo "the tree as it stands" | git commit-tree "$tree"):refs/heads/main"
}

new_clone() { # SUITE
    new_root "$1"
    repository "$cache/$1.root/srv/weft.git"
    step "$1" "git clone" "git clone -q file:///srv/weft.git . && git log --oneline"
}

# Builds in one root, and leaves package and tarball in build/fresh/SUITE.made.
build() { # SUITE
    local suite=$1 root=$cache/$1.root made=$cache/$1.made
    new_clone "$suite" || return 1
    step "$suite" "make, no packages" "! make 2>/tmp/said && grep 'make build-deps' /tmp/said" || return 1
    # The demo runs with its own packages alone, not those of the tests.
    ONLINE=1 step "$suite" "packages of demo" "systemd/packages.sh install build demo && make -j$(nproc)" &&
        step "$suite" "make demo" "make demo" || return 1
    if [ "${FRESH_TESTS:-}" != no ]; then
        ONLINE=1 step "$suite" "packages of check" "systemd/packages.sh install check" &&
            step "$suite" "make check" "CI=true make check" || return 1
    fi
    ONLINE=1 step "$suite" "packages for a .deb" \
        "systemd/packages.sh install package && apt-get -q=2 -y --no-install-recommends install lintian" || return 1
    step "$suite" "make install" "make all install && cp test/smoke.sh /root && cd /root && ./smoke.sh" || return 1
    step "$suite" "package, tarball" "make deb-package tarball-package && lintian --allow-root --fail-on error,warning build/*.deb && ls build" ||
        return 1
    mkdir "$made"
    cp "$root"/src/build/*.deb "$root"/src/build/*.tar.gz test/smoke.sh "$made"
}

# What smoke.sh wants besides weft.
PROGRAMS="iproute2 curl python3"

install_one() { # SUITE NAME SOURCE-SUITE ONLINE-COMMAND [COMMAND-AT-THE-END]
    new_root "$1"
    cp -r "$cache/$3.made/." "$cache/$1.root/src"
    ONLINE=1 step "$1" "$2" "apt-get -q=2 update && apt-get -q=2 -y --no-install-recommends install $PROGRAMS && $4" &&
        step "$1" "  a mesh with it" "./smoke.sh ${5:+&& $5}"
}

installs() { # SUITE
    local suite=$1 from
    # A package of Debian 12 is for 13, too.
    for from in bookworm trixie; do
        if [ ! -d "$cache/$from.made" ] || [[ $from > $suite ]]; then
            continue
        fi
        install_one "$suite" "package of $from" "$from" "apt-get -q=2 -y --no-install-recommends install ./weft_*.deb" \
            "dpkg --purge weft && [ -z \"\$(ls -d /etc/weft /var/lib/weft /var/log/weft)\$(grep weft /etc/passwd /etc/group)\" ] && echo purged" ||
            return 1
        install_one "$suite" "tarball of $from" "$from" "tar -C /usr/local --strip-components=1 -xf weft-*.tar.gz" || return 1
    done
}

as_root() { # SUITE
    build "$1" && installs "$1"
}

# The next two rows test rights and not the compiler, so they do not optimize.
MAKE_FAST="make OPTIMIZE=-O0"

# COMMAND must succeed and print a line that matches.
saying() { # PATTERN COMMAND
    echo "{ $2; } >/tmp/said 2>&1; code=\$?; cat /tmp/said; [ \$code = 0 ] && grep -E '$1' /tmp/said"
}

as_user() { # SUITE
    local folder='/home/engineer/weft-main (1)'
    local make="cd -P . && setpriv --reuid=engineer --regid=engineer --init-groups --reset-env $MAKE_FAST"
    new_clone "$1" || return 1
    ONLINE=1 step "$1" "an account" "apt-get -q=2 update && apt-get -q=2 -y --no-install-recommends install sudo &&
        useradd -m engineer && echo 'engineer ALL=NOPASSWD: ALL' >/etc/sudoers.d/engineer &&
        mv /src '$folder' && ln -s '$folder' /src && chown -R engineer: '$folder' && id engineer" || return 1
    ONLINE=1 step "$1" "make demo" "$(saying 'of [0-9]{2} shown' "$make demo") && grep 'using sudo' /tmp/said" || return 1
    [ "${FRESH_TESTS:-}" != no ] || return 0
    ONLINE=1 step "$1" "packages of check" "$make check-deps" &&
        step "$1" "make check" "rm /etc/sudoers.d/engineer && $make check"
}

as_container() { # SUITE
    local make="test/as_container.py $MAKE_FAST"
    new_clone "$1" || return 1
    # A container's network is not imitated, so the downloads come first.
    ONLINE=1 step "$1" "packages of demo" "systemd/packages.sh install build demo && pki/mbedtls.sh --fetch build/deps" &&
        step "$1" "make demo" "$(saying 'of [0-9] shown' "$make demo")" || return 1
    [ "${FRESH_TESTS:-}" != no ] || return 0
    ONLINE=1 step "$1" "packages of check" "make check-deps" &&
        step "$1" "make check" "$(saying 'left out +[0-9]+: needs .*CAP_SYS_ADMIN' "CI=true $make check") && tail -n 1 /tmp/said"
}

release() { # SUITE; the row is $row
    base "$1"
    : >"$cache/$1-$row.log"
    if "as_$row" "$1"; then
        remove_root "$1"
    else
        [ -n "${FRESH_KEEP:-}" ] || remove_root "$1"
        return 1
    fi
}

if [ "${1:-}" = --inside ]; then
    shift
    inside "$@"
fi
[ "$(id -u)" = 0 ] || die "needs root: it mounts and runs debootstrap"
if [ "${1:-}" = --in ]; then
    [ $# = 3 ] || die "usage: test/fresh.sh --in SUITE COMMAND"
    [ -d "$cache/$2.root/src/.git" ] || die "no root of $2 with a clone; FRESH_KEEP=1 keeps one"
    repository "$cache/$2.root/srv/weft.git"
    run "$2" "git fetch -q && git reset -q --hard origin/main && $3"
    exit
fi
rows=${FRESH_AS:-root user container}
for row in $rows; do
    case $row in root | user | container) ;; *) die "FRESH_AS=$row: use root, user or container" ;; esac
done
command -v debootstrap >/dev/null || die "debootstrap is missing: apt-get install debootstrap"
mkdir -p "$cache"
rm -rf "$cache"/*.made
mirror=$(mirror_of Debian)
security=$(mirror_of Debian-Security)
[ -n "$mirror" ] || die "no Debian mirror found in the apt sources; add one and run apt-get update"
failed=
for suite in ${FRESH:-bookworm trixie}; do
    for row in $rows; do
        release "$suite" || failed="$failed $suite-$row"
    done
done
[ -z "$failed" ] || die "failed:$failed"
