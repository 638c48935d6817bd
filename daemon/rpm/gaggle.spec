# For scripts/package, which defines gaggle_version, and gaggle_tree: the files of a prefix.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio
# The manual's scripts are examples.
%global __requires_exclude_from ^/usr/share/doc/

Name: gaggle
Version: %{gaggle_version}
Release: 1
Summary: A masterless cluster of ordinary desktops
License: Apache-2.0
Requires: nftables
Recommends: docker-ce, fuse3

%description
gaggle runs Kubernetes manifests and Argo workflows on the Docker engines of a room of Linux desktops.

%install
mkdir -p "%{buildroot}/usr"
cp -a "%{gaggle_tree}/." "%{buildroot}/usr"
cd "%{buildroot}"
find . ! -type d -printf '"/%%P"\n' -o -path '*/gaggle*' -printf '%%%%dir "/%%P"\n' > "%{_builddir}/files"

%files -f files

# As in debian/postinst and debian/prerm. $1 is the number of versions that will be installed.
%post
if [ "$1" -gt 1 ] && [ -d /run/systemd/system ] && grep -qsF '"/usr/bin/gaggle"' /etc/systemd/system/gaggle.service; then
    systemctl try-restart gaggle.service || echo "gaggle: failed to restart the service; see journalctl -u gaggle" >&2
fi

%preun
if [ "$1" = 0 ] && grep -qsF '"/usr/bin/gaggle"' /etc/systemd/system/gaggle.service; then
    if [ -d /run/systemd/system ]; then
        systemctl stop gaggle.service || echo "gaggle: failed to stop the service; see journalctl -u gaggle" >&2
    fi
    rm -f /etc/systemd/system/gaggle.service /etc/systemd/system/multi-user.target.wants/gaggle.service
fi
