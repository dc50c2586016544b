# An example inventory for site.yml.
all:
  vars:
    ansible_pipelining: true
    # The directory on the control node that holds the .deb files.
    tiercel_packages: "{{ playbook_dir }}/../../target/packages"
  children:
    # Name each aggregator by the address that agents and the other members use to reach it.
    aggregators:
      hosts:
        aggregator-1.example.org:
        aggregator-2.example.org:
        aggregator-3.example.org:
    agents:
      hosts:
        web-1.example.org:
        web-2.example.org:
