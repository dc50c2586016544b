# Functions for scripts that build a patched copy of the sources. Needs `root`, this repository, and
# `copy`, a directory.

# `tar -m` updates the modification times, so that cargo rebuilds the sources.
copy_sources() {
  rm -rf "$copy" && mkdir -p "$copy"
  (cd "$root" && git ls-files -z --cached --others --exclude-standard | tar --null -cf - -T -) |
    tar -xmf - -C "$copy"
}
