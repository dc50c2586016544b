# Creates, uses and removes a user account.
need useradd userdel usermod su
name=tiercel-benign
trap 'userdel --remove $name 2> /dev/null || true' EXIT
useradd --create-home --home-dir "$T/home" --shell /bin/bash "$name"
usermod --comment "Benign workload" "$name"
echo "$name:$(head -c 18 /dev/urandom | base64)" | chpasswd
chmod 755 "$T"
su - "$name" -c 'id; touch notes; ls -la' </dev/null
chage -l "$name"
