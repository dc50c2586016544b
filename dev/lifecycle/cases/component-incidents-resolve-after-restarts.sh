#!/usr/bin/env bash
# A component incident is resolved even if no running member saw the outage.
source "$(dirname "$0")/../hosts.sh"

open_incidents() { on 1 tiercelctl incidents list --status open --output json; }
has_no_config_incident() { open_incidents >open.json && ! grep -F 'config of member' open.json; }

create_cluster 3
for number in 2 3; do on $number sh -c 'echo "misspelled: true" >>/etc/tiercel/aggregator.yaml'; done
for number in 2 3; do expect prints "config of member $number" open_incidents; done

step 'fix the files and restart the members in turn'
for number in 1 2 3; do
  stop $number
  on $number sed -i /misspelled/d /etc/tiercel/aggregator.yaml
  start $number
done
expect has_no_config_incident
