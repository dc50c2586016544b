# debsums verifies binaries and config files against their package checksums.
tolerated=Warning

work() { debsums --all sudo openssh-server passwd libpam-modules | grep -c OK; }
