# debsums compares programs and configuration files with their packages.
tolerated=Warning

work() { debsums --all sudo openssh-server passwd libpam-modules | grep -c OK; }
