# A minimal Debian 11, for the package tests.
release=bullseye
packages+=(curl)
