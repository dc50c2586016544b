# Helpers for scripts that build a patched copy of the source tree. Callers must set `root` to the
# repository root and `copy` to the destination directory.

# `tar -m` updates the modification times, so that cargo rebuilds the sources.
copy_sources() {
  rm -rf "$copy" && mkdir -p "$copy"
  (cd "$root" && git ls-files -z --cached --others --exclude-standard | tar --null -cf - -T -) |
    tar -xmf - -C "$copy"
}
