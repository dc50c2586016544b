# A nested node's init process. Runs the steps sent by the `nested` scenario.
source /guest/common.sh
source /guest/node-steps.sh

# Open the FIFO read-write to avoid EOF between steps.
exec {steps}<>"$results.steps"

# Keep acknowledging steps after an abort so the scenario doesn't hang.
trap 'while echo >"$results.done"; do read -r -u "$steps"; done' EXIT

while read -r -u "$steps" step; do
  "$step"
  echo >"$results.done"
done
