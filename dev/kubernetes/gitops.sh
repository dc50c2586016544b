# Installs rendered manifests, reinstalls with Helm, and uninstalls. Sourced by test.sh.

secret_versions() {
  kubectl -n "$namespace" get secret tiercel-{ca,aggregator,agent} -o 'jsonpath={.items[*].metadata.resourceVersion}'
}

remaining_objects() {
  kubectl -n "$namespace" get all,pvc,secret,role,networkpolicy -o name
  kubectl get clusterrole,clusterrolebinding,priorityclass -o name | sed -n "\|/$namespace-|p"
}

is_uninstalled() { [ -z "$(remaining_objects)" ]; }

test_gitops() {
  local namespace=tiercel-gitops versions
  kubectl create namespace "$namespace"

  step 'apply rendered manifests, without drift or new keys'
  echo 'aggregator: {replicas: 1}' >values.yaml
  run_docs chart 'helm template'
  expect ctl user add before-uninstall
  versions=$(secret_versions)
  kubectl diff --server-side -f tiercel.yaml
  kubectl -n "$namespace" delete jobs --all
  echo 'commonLabels: {team: security}' >>values.yaml
  run_docs chart 'helm template'
  kubectl -n "$namespace" wait --for condition=Complete jobs --all --timeout 3m
  [ "$(secret_versions)" = "$versions" ]

  step 'keep the data when uninstalling, then delete it'
  kubectl delete -f tiercel.yaml --cascade=foreground
  for _ in after-kubectl-delete after-helm-uninstall; do
    expect kubectl -n "$namespace" wait --for delete pod/tiercel-aggregator-1
    helm install tiercel deploy/helm/tiercel -n "$namespace" --values values.yaml
    expect list_contains user before-uninstall
    run_docs chart 'helm uninstall'
  done
  run_docs chart 'delete pvc'
  expect is_uninstalled
  kubectl delete namespace "$namespace" --wait=false
}
