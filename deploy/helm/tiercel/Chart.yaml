apiVersion: v2
name: tiercel
description: Runtime security for Linux nodes and containers, compatible with Falco's rules, output and Helm values
type: application
version: 0.1.0
appVersion: 0.1.0
# Agent enrollment relies on the node name in service account tokens, available since 1.30.
kubeVersion: ">=1.30.0-0"
