#!/bin/sh
# systemd/dist/rpm.sh STAGE ARCH VERSION RELEASE FOLDER - packs STAGE, an installation for the prefix
# /usr with the library $TLS, as FOLDER/weft-VERSION-RELEASE.ARCH.rpm.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
usr=$work/stage/usr

mkdir "$work/stage"
cp -a "$1" "$usr"
install -D -m 644 "$here/../debian/weft.logrotate" "$work/stage/etc/logrotate.d/weft"
mkdir -p "$usr/share/licenses/weft"
mv "$usr/share/doc/weft/LICENSE" "$usr/share/doc/weft/NOTICES" "$usr/share/licenses/weft"
gzip -9n "$usr"/share/man/*/*
license=$({ echo Apache-2.0; "$here/../build/libraries.sh" "$2" | awk '{ print $5 }'; } | sort -u | xargs | sed 's/ / AND /g')

# RHEL 8 reads xz, but not the zstd of later defaults.
rpmbuild -bb --quiet --target "$2-linux" -D "weft_version $3" -D "weft_release $4" -D "weft_license $license" \
    -D "weft_tls ${TLS:-mbedtls}" -D "weft_default_tls ${DEFAULT_TLS:-mbedtls}" \
    -D "before_upgrade $here/../debian/before-upgrade.sh" \
    -D "stage $work/stage" -D "_topdir $work" -D "_dbpath $work/db" -D "_rpmdir $(realpath "$5")" \
    -D '_build_name_fmt %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm' -D '_binary_payload w6.xzdio' \
    -D '_build_id_links none' -D '__os_install_post %{nil}' -D '_buildhost weft.invalid' \
    -D 'use_source_date_epoch_as_buildtime 1' -D 'clamp_mtime_to_source_date_epoch 1' "$here/weft.spec" >"$work/log" 2>&1 || {
    cat "$work/log" >&2
    exit 1
}
