# Creates a Git repository, then clones, branches and merges.
repeatable=yes

work() {
  export GIT_AUTHOR_NAME=benign GIT_AUTHOR_EMAIL=benign@localhost GIT_COMMITTER_NAME=benign \
    GIT_COMMITTER_EMAIL=benign@localhost
  git init -q -b main work && cd work
  for number in 1 2 3 4 5; do
    echo "$number" >"file$number"
    git add . && git commit -q -m "Add file $number"
  done
  git clone -q --bare . ../server.git
  git clone -q ../server.git ../copy && cd ../copy
  git checkout -q -b topic && echo more >>file1 && git commit -q -a -m "Update file1" &&
    git push -q origin topic
  git checkout -q main && git merge -q --no-ff -m "Merge topic" topic && git log --oneline --graph
  git gc -q && git fsck
}
