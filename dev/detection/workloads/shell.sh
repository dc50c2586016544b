# A user opens a shell for the first time, fetches a page with wget, and pipes JSON into Python.
tolerated=Warning

prepare() { echo 'machine example.org' >.netrc; }

work() {
  test ! -e .bash_history
  printf 'ls\nexit\n' | script --quiet --return --command 'bash -i' /dev/null
  test -s .bash_history
  printf 'ls\nexit\n' | script --quiet --return --command 'bash -i' /dev/null

  wget --quiet --output-document=page http://example.org/
  echo '{}' >document.json
  curl --silent "file://$PWD/document.json" | python3 -m json.tool
  curl --silent http://example.org/ | sha256sum
}
