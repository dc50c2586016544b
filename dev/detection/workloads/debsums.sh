# debsums compares programs and configuration files with their packages.
work() { debsums --all sudo openssh-server passwd libpam-modules | grep -c OK; }
