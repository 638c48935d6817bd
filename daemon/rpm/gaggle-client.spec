# For scripts/package, which defines gaggle_version, and gaggle_tree: the files of a prefix.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: gaggle-client
Version: %{gaggle_version}
Release: 1
Summary: The commands of gaggle that only call a node's API
License: Apache-2.0

%description
It uses a gaggle cluster from another computer, and needs neither Docker nor root.

%install
mkdir -p "%{buildroot}/usr"
cp -a "%{gaggle_tree}/." "%{buildroot}/usr"

%files
/usr/bin/gaggle-client
/usr/share/doc/gaggle-client
