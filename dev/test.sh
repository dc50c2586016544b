#!/usr/bin/env bash
# Usage: test.sh PROFILE [FILTER...]
# Builds the tests as the current user, runs them as root, and reports what passed, failed and was
# skipped. PROFILE is defined in .config/nextest.toml. Filters are passed to nextest, and select
# tests by name.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly profile=$1 results=target/nextest/$1 cargo=${CARGO:-cargo}
shift

# These tests need container runtimes, test hosts or third-party programs and services, or they take
# a lot of CPU time. The `integration` profile runs them, and `default` runs the rest.
readonly integration='
    test(/_with_server$/)
  | test(/^(containers|dns|hung_mount)::/) & binary_id(tiercel-agent::daemon)
  | test(/^(builtin_rules|capture_limits|known_attacks|provenance)::/) & binary_id(tiercel-tests::attacks)
  | test(/^(containers|counted_load|falco_alerts|incidents|process_tree|response)::/) & binary_id(tiercel-tests::capture)
  | test(/^(chaos|corrupt_spool|crashes|harness|hostile_clients|revocation|rule_bundles|watchdog)::/) & binary_id(tiercel-tests::delivery)
  | test(/^(docs|health|helm|lifecycle|lifetime|monitoring|openapi)::/) & binary_id(tiercel-tests::operations)
  | test(/^web::.*oidc/) & binary_id(tiercel-tests::operations)
  | test(amtool_updates_and_expires_indefinite_silence)
  | test(container_incident_excludes_commands_from_other_containers)
  | test(falco_client_reads_alerts_with_openssl_certificates)
  | test(links_and_mounts_resolve_to_original_path)
  | test(msk_token_matches_botocore_signature)
  | test(nss_users_are_resolved_on_first_event)
  | test(resolves_accounts_added_or_renamed_in_container)
  | test(responder_stops_a_container_in_a_browser)
  | test(/(^|::)generated_/)
  | test(/^self_protection::/) & binary_id(tiercel-tests::attacks)
  | test(/^journal::/) & binary_id(tiercel-tests::capture)
  | test(/^(exactly_once|flood|storm)::/) & binary_id(tiercel-tests::delivery)
  | test(/^web::analyst_/) & binary_id(tiercel-tests::operations)
  | test(http_receivers_handle_misbehaving_servers)
  | test(invariants_hold_for_all_seeds)'
case $profile in
  default) set -- --filterset "not ($integration)" "$@" ;;
  integration) set -- --filterset "$integration" "$@" ;;
esac

# Build the binaries too, because the tests run them.
$cargo build --workspace --bins --tests --locked

# With this metadata, nextest doesn't need to run Cargo as root.
mkdir -p "$results"
rm -f "$results/junit.xml"
$cargo metadata --format-version 1 --no-deps --locked >"$results/workspace.json"
$cargo nextest list --workspace --locked --list-type binaries-only --message-format json >"$results/binaries.json"
options=(--cargo-metadata "$results/workspace.json" --binaries-metadata "$results/binaries.json" --profile "$profile" "$@")
cargo-nextest nextest list --message-format json "${options[@]}" >"$results/tests.json"

status=0
dev/as-root.sh cargo-nextest nextest run --no-fail-fast "${options[@]}" || status=$?
python3 dev/test-summary.py "$results/tests.json" "$results/junit.xml"
exit "$status"
