# Creates, uses and removes a user account.
repeatable=yes
# The built-in rules deliberately report the new account and its password.
tolerated=Notice
alerts_max=2

work() {
  name=tiercel-benign
  trap 'userdel --remove $name 2> /dev/null || true' EXIT
  useradd --create-home --home-dir "$workdir/home" --shell /bin/bash "$name"
  usermod --comment "Benign workload" "$name"
  echo "$name:$(head -c 18 /dev/urandom | base64)" | chpasswd
  su - "$name" -c 'id; touch notes; ls -la' </dev/null
  chage -l "$name"
}
