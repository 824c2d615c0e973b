# Used by rpm.sh, which defines weft_*, stage and before_upgrade. The scriptlets do what those of
# the Debian package do. They use no macros of a distribution, because Debian's rpm builds them.
Name: weft
%if "%{weft_tls}" == "openssl"
# Keeps dnf upgrade from replacing this package by a later one with mbedTLS.
Epoch: 1
%endif
Version: %{weft_version}
Release: %{weft_release}
Summary: Service mesh for virtual machines and bare hosts
License: %{weft_license}
Requires: systemd >= 239
Recommends: iptables
Suggests: webkit2gtk3-jsc

%description
Mutual TLS between services, routing by rule, retries, traffic splits,
gateways and metrics, without a cluster. Its documents are Istio's.

One program is the control plane (weft-server.service), the agent of a host
(weft-agent.service) and the command line. Neither unit starts by itself.

%install
cp -a %{stage}/. %{buildroot}

%pre
set --
exec >&2
%include %{before_upgrade}

%post
systemd-sysusers /usr/lib/sysusers.d/weft.conf || :
[ -e /var/lib/weft ] || /usr/bin/weft agent chown --state-dir /var/lib/weft || :
systemd-tmpfiles --create /usr/lib/tmpfiles.d/weft.conf || :
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    [ "$1" = 1 ] || timeout 20 /usr/bin/weft upgrade check 2>/dev/null || :
    [ "$1" = 1 ] || systemctl try-restart weft-server.service weft-agent.service || :
fi
/usr/bin/weft agent setup --envoy || :
for file in /usr/local/bin/weft /usr/local/lib/systemd/system/weft-*; do
    if [ -e "$file" ] && [ "$(readlink -f "$file")" != /usr/bin/weft ]; then
        echo "weft: $file hides this package; remove it and the files beside it: /usr/bin/weft uninstall" >&2
        break
    fi
done
%if "%{weft_tls}" == "openssl" && "%{weft_default_tls}" != "openssl"
# The epoch outranks every version in the repositories with mbedTLS.
for file in $(grep -ls '^\[weft' /etc/yum.repos.d/*.repo); do
    grep -q '^baseurl.*/dnf-openssl' "$file" ||
        echo "weft: this package gets no upgrades from $file; change its baseurl to URL/dnf-openssl" >&2
done
%endif

%preun
# Units in /usr/local hide those of this package, and then the daemons are not ours to stop.
if [ "$1" = 0 ] && [ ! -e /usr/local/lib/systemd/system/weft-agent.service ]; then
    systemctl --quiet --no-reload disable weft-agent.service weft-server.service weft-backup.timer weft-guard.timer weft-wasm.socket weft-containers.socket || :
    if [ -d /run/systemd/system ]; then
        systemctl stop weft-agent.service weft-server.service weft-etcd.path weft-etcd.service || :
        systemctl stop weft-drain.service weft-backup.timer weft-guard.timer weft-guard.service weft-guard-boot.service weft-wasm.socket weft-wasm.service weft-containers.socket weft-containers.service || :
        # What closes guarded ports outlives the agent, and nothing would be left to open them.
        /usr/bin/weft agent release --all || { sleep 7; /usr/bin/weft agent release --all; } || :
        /usr/bin/weft agent resolved --remove || :
        /usr/bin/weft agent setup --remove || :
    fi
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
%config(noreplace) /etc/logrotate.d/weft
/usr/bin/weft
/usr/lib/systemd/system/weft-*
/usr/lib/systemd/system/nftables.service.d
/usr/lib/sysusers.d/weft.conf
/usr/lib/tmpfiles.d/weft.conf
/usr/share/bash-completion/completions/weft
/usr/share/fish/vendor_completions.d/weft.fish
/usr/share/zsh/site-functions/_weft
%license /usr/share/licenses/weft
%doc /usr/share/doc/weft
%doc /usr/share/man/man*/weft*
