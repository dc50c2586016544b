# Sets up a cluster and its agents on Debian or Ubuntu. You can run it again at any time.
#
#   ansible-playbook --inventory inventory.yml --extra-vars @secrets.yml --ask-vault-pass site.yml
#
# secrets.yml is an Ansible Vault file that sets:
#
#   tiercel_user, tiercel_password   the first admin, and that user's initial password
#   tiercel_slack_url                a Slack webhook URL; change it to rotate the secret
#
# A Tiercel command that had nothing to do prints a line that starts with "already". Tasks that
# handle a secret pass it on standard input and set `no_log`, and `rescue` shows only their errors.

- name: Install the packages
  hosts: aggregators:agents
  become: true
  # Gathering all facts reads /proc/1/environ, which triggers a warning on every host that has an agent.
  gather_subset: [min]
  vars:
    packages: >-
      {{ (['tiercel-aggregator', 'tiercelctl'] if 'aggregators' in group_names else [])
         + (['tiercel-agent'] if 'agents' in group_names else []) }}
    architecture: "{{ 'arm64' if ansible_facts.architecture == 'aarch64' else 'amd64' }}"
  tasks:
    - name: Copy the packages
      ansible.builtin.copy:
        src: "{{ query('fileglob', tiercel_packages ~ '/' ~ item ~ '_*_' ~ architecture ~ '.deb') | first }}"
        dest: /var/cache/{{ item }}.deb
        mode: "644"
      loop: "{{ packages }}"

    - name: Install the packages
      ansible.builtin.command: dpkg --install --skip-same-version /var/cache/{{ item }}.deb
      environment: {LC_ALL: C}
      loop: "{{ packages }}"
      register: result
      changed_when: "'Setting up' in result.stdout"
      # An upgrade restarts the service.
      throttle: 1

    # Ask all aggregators, even with --limit. Otherwise, a reinstalled one would start a second cluster.
    - name: Look for an existing cluster
      ansible.builtin.stat:
        path: /etc/tiercel/aggregator.yaml
      delegate_to: "{{ item }}"
      loop: "{{ groups.aggregators }}"
      run_once: true
      register: configs

    - name: Choose the member that runs tiercelctl
      ansible.builtin.set_fact:
        tiercel_members: "{{ members }}"
        tiercel_primary: "{{ (members + groups.aggregators) | first }}"
      vars:
        members: "{{ configs.results | selectattr('stat.exists') | map(attribute='item') | list }}"

- name: Create the cluster
  hosts: aggregators
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - when: inventory_hostname == tiercel_primary
      block:
        - name: Set up the first member
          ansible.builtin.command: tiercel-aggregator init --address {{ inventory_hostname | quote }}
          register: result
          changed_when: &changed (result.stdout_lines + result.stderr_lines) | select('match', 'already ') | list == []
          no_log: true
      rescue: &show_error
        - name: Show the error
          ansible.builtin.fail:
            msg: "{{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}"

    - name: Start the existing members
      ansible.builtin.systemd: {name: tiercel-aggregator, state: started, enabled: true}
      when: inventory_hostname in tiercel_members

- name: Add the other members, one at a time
  hosts: aggregators
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - when: inventory_hostname != tiercel_primary
      block:
        - name: Register the member
          ansible.builtin.command: tiercelctl cluster add {{ inventory_hostname | quote }}
          delegate_to: "{{ tiercel_primary }}"
          register: result
          changed_when: *changed
          no_log: true

        - name: Check that a member still has its data
          ansible.builtin.assert:
            that: result is changed or inventory_hostname in tiercel_members
            fail_msg: "this member was reinstalled; run `tiercelctl cluster remove {{ inventory_hostname }}` first"
            quiet: true

        - name: Run the join command
          ansible.builtin.command: {cmd: sh, stdin: "{{ result.stdout }}"}
          when: result is changed
          no_log: true

        - name: Finish an interrupted join
          ansible.builtin.command: tiercelctl cluster promote {{ inventory_hostname | quote }} --wait
          delegate_to: "{{ tiercel_primary }}"
          register: result
          changed_when: *changed
      rescue: *show_error

- name: Configure the cluster
  hosts: aggregators
  become: true
  gather_facts: false
  tasks:
    - when: inventory_hostname == tiercel_primary
      block:
        - name: Add the admin
          ansible.builtin.command:
            cmd: tiercelctl user add {{ tiercel_user | quote }} --role admin --password-file /dev/stdin
            stdin: "{{ tiercel_password }}"
          register: result
          changed_when: *changed
          no_log: true

        - name: Connect Slack
          ansible.builtin.command:
            cmd: tiercelctl receiver add chat slack --secret url
            stdin: "{{ tiercel_slack_url }}"
          register: result
          changed_when: *changed
          no_log: true
      rescue: *show_error

- name: Enroll the agents
  hosts: agents
  become: true
  gather_facts: false
  serial: 20
  tasks:
    - name: List the connected agents
      ansible.builtin.command: tiercelctl agents list --state connected --output json
      delegate_to: "{{ tiercel_primary }}"
      run_once: true
      register: agents
      changed_when: false

    - when: ansible_facts.nodename | lower not in connected
      vars:
        connected: "{{ agents.stdout_lines | map('from_json') | map(attribute='name') | map('lower') | list }}"
      block:
        - name: Create a join token
          ansible.builtin.command: tiercelctl agents token create
          delegate_to: "{{ tiercel_primary }}"
          register: join_command
          no_log: true

        - name: Run the join command
          ansible.builtin.command: {cmd: sh, stdin: "{{ join_command.stdout }}"}
          register: result
          changed_when: *changed
          no_log: true
      rescue: *show_error
