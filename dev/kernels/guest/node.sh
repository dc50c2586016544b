# Init process of a nested node. It runs the steps that the scenario `nested` sends to it.
source /guest/common.sh
source /guest/node-steps.sh

# The pipe stays open for writing too, so that it has no end between two steps.
exec {steps}<>"$results.steps"

# The scenario must not wait forever for a node that has given up.
trap 'while echo >"$results.done"; do read -r -u "$steps"; done' EXIT

while read -r -u "$steps" step; do
  "$step"
  echo >"$results.done"
done
