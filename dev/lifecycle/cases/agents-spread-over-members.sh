#!/usr/bin/env bash
# Agents that all joined at the same member don't stay there.
source "$(dirname "$0")/../hosts.sh"

# All 12 agents prefer the same member only once in 177,147 runs.
readonly agents=({11..22})

is_spread() {
  { on 1 tiercelctl cluster doctor --output json || true; } |
    jq -e "[.members[].agents] | add == ${#agents[@]} and max < add"
}

create_cluster 3
for number in "${agents[@]}"; do add_agent "$number"; done

step 'agents move to other members and keep delivering alerts'
wait_until 120 is_spread
for number in "${agents[@]}"; do
  raise_alert "$number" "alert-$number"
  expect prints "alert-$number" on 1 tiercelctl alerts list --output json
done
refute grep 'not connected to any aggregator' agent-*.log
step passed
