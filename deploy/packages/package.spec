# Builds an RPM from the Debian package's files and maintainer scripts. See build.sh.
%bcond_with unit
%global _build_name_fmt %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%global _build_id_links none
# rpm on Amazon Linux 2 can't read zstd.
%global _binary_payload w6.xzdio
# Skip post-processing, because build.sh has already prepared the files.
%global __os_install_post %{nil}

Name: %{tiercel_name}
Version: %{tiercel_version}
Release: 1
Summary: %{tiercel_summary}
License: Apache-2.0
Recommends: ca-certificates, tzdata
%if %{with unit}
Requires: systemd
Requires(post,preun,postun): systemd
%endif

%description
%{summary}

%install
cp -a %{tiercel_root}/. %{buildroot}
cd %{buildroot}
find usr -type f ! -path 'usr/share/doc/*' ! -path 'usr/share/licenses/*' -printf '/%%p\n' >%{_builddir}/files
find usr/share -type d -path 'usr/share/tiercel*' -printf '%%%%dir /%%p\n' >>%{_builddir}/files

%files -f %{_builddir}/files
%dir /etc/tiercel
%doc /usr/share/doc/%{name}
%license /usr/share/licenses/%{name}

# rpm passes the number of versions that will remain installed, but the scripts expect dpkg's
# arguments. During an upgrade, rpm runs the old version's scripts last, so the new version runs
# `prerm upgrade` itself.
%if %{with unit}
%pre
[ "$1" -gt 1 ] || exit 0
set -- upgrade
%include %{_topdir}/prerm

%post
set -- configure
%include %{_topdir}/postinst

%preun
[ "$1" -eq 0 ] || exit 0
set -- remove
%include %{_topdir}/prerm

%postun
[ "$1" -eq 0 ] || exit 0
set -- remove
%include %{_topdir}/postrm
%endif
