apiVersion: v2
name: tiercel
description: Runtime security for Linux nodes and containers, compatible with Falco's rules, output and Helm values
type: application
version: 0.1.0
appVersion: 0.1.0
# Since 1.30, the token of a pod names its node, which agents need in order to join.
kubeVersion: ">=1.30.0-0"
