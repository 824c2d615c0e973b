#!/bin/sh
# systemd/dist/sign.sh FOLDER KEY - signs the .rpm files in FOLDER with this key of gpg, writes and
# signs FOLDER/SHA256SUMS, and makes the repositories FOLDER/apt and FOLDER/dnf. The key must be RSA, for RHEL 8.
set -eu
cd "$1"
key=$2

sign() {
    gpg --batch --quiet --yes --armor --digest-algo SHA256 --local-user "$key" "$@"
}

rpmsign --addsign -D "_gpg_name $key" -D "__gpg $(command -v gpg)" -D '_gpg_digest_algo sha256' ./*.rpm >/dev/null
sha256sum weft[-_]* sources/* >SHA256SUMS
sign --detach-sign SHA256SUMS
gpg --batch --armor --export "$key" >weft.asc
rm -rf apt dnf
mkdir apt dnf

cp ./*.deb apt
(
    cd apt
    apt-ftparchive -q=2 packages . >Packages
    apt-ftparchive -o APT::FTPArchive::Release::Origin=weft -o APT::FTPArchive::Release::Label=weft release . >../Release
    mv ../Release .
    sign --clearsign --output InRelease Release
)

cp ./*.rpm dnf
createrepo_c --quiet --no-database --general-compress-type gz dnf
sign --detach-sign dnf/repodata/repomd.xml
