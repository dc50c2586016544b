# Init process of a nested node. It runs the steps that the scenario `nested` sends to it.
source /guest/common.sh
source /guest/node-steps.sh

# The scenario must not wait forever for a node that has given up.
trap 'while echo >"$results.done"; do read -r <"$results.steps"; done' EXIT

while read -r step <"$results.steps"; do
  "$step"
  echo >"$results.done"
done
