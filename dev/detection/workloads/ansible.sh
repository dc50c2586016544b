# An Ansible controller configures the host over SSH as the `ansible` user.
tolerated=Warning

prepare() {
  local user
  for user in ansible operator; do useradd --create-home --shell /bin/bash --no-user-group $user; done
  echo 'ansible ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ansible
  runuser -u operator -- ssh-keygen -q -t ed25519 -N '' -f ~operator/.ssh/id_ed25519
  install -D -o ansible ~operator/.ssh/id_ed25519.pub ~ansible/.ssh/authorized_keys

  cat >/srv/play.yml <<'END'
- hosts: all
  become: true
  tasks:
    - user: {name: shop, shell: /bin/bash, groups: sudo}
    - copy: {dest: /usr/local/bin/shop, mode: "755", content: "#!/bin/sh\nexec sleep 600\n"}
    - copy: {dest: /etc/sudoers.d/shop, content: "shop ALL=NOPASSWD: /usr/local/bin/shop\n", validate: "visudo -cf %s"}
    - lineinfile: {path: /etc/ssh/sshd_config, line: X11Forwarding no}
    - lineinfile: {path: /etc/security/limits.conf, line: shop - nofile 65536}
    - lineinfile: {path: /home/shop/.ssh/authorized_keys, line: "# a key", create: true}
    - copy: {dest: /etc/systemd/system/shop.service, content: "[Service]\nExecStart=/usr/local/bin/shop\n"}
    - systemd: {name: shop, state: started, daemon_reload: true}
    - {command: pwd, become: true, become_user: postgres}
    - cron: {name: report, special_time: daily, job: /usr/bin/true}
END
}

work() {
  runuser --login operator --command 'LANG=C.UTF-8 ANSIBLE_HOST_KEY_CHECKING=no \
    ansible-playbook --inventory server, --user ansible /srv/play.yml'
}

# The attacker switches to the `ansible` user, then runs a script named `ansible`.
expected_rules=('Sensitive file read by unexpected program' 'SSH authorized keys changed')
attack() {
  runuser -u ansible -- sudo cat /etc/shadow >/dev/null
  printf '#!/bin/sh\necho "# a key" | tee -a /root/.ssh/authorized_keys\n' | install /dev/stdin /srv/ansible
  /srv/ansible
}
