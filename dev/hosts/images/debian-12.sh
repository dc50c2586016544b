# A minimal Debian 12, for the package tests.
release=bookworm
packages+=(curl)
