"""The final checks of a soak test. Each one returns its figures or fails an assertion."""

import json
import re
from collections import Counter, defaultdict
from signal import SIGKILL

from lineage import check_empty
from soak_cluster import Usage
from soak_steps import probe_markers

MEMORY_GROWTH_MAX = 0.1
# Allows for agents that move between members, and for an agent's short-lived helpers.
DESCRIPTOR_GROWTH_MAX = 4
INTERNAL_PREFIX = "Tiercel internal: "
# One login raises most of the alerts, so its incident can use up the quota for uploading journal
# entries.
OVER_QUOTA_SERIES = 'tiercel_agent_journal_entries_lost_total{reason="too_much_activity"}'
RESTART_RULES = {"monitoring gap", "signal sent to agent"}


def check_equal(what, actual, expected):
    assert actual == expected, f"{what}: expected {expected}, got {actual}"


def check_same_items(what, actual, expected):
    actual, expected = Counter(actual), Counter(expected)
    check_empty(f"missing {what}", expected - actual)
    check_empty(f"repeated or unexpected {what}", actual - expected)


def received(soak):
    bodies = defaultdict(list)
    for request in map(json.loads, soak.lab.run("received").splitlines()):
        bodies[re.sub("reroute-.*", "moving", request["receiver"])].append(request["body"])
    return bodies


def check_probes(soak):
    assert soak.probes, "no probes ran"
    check_same_items("probes", probe_markers(soak.steady_member.alerts()), soak.probes)
    return f"{len(soak.probes)} commands, each with one alert"


def check_histories(soak):
    first, *others = (
        [json.dumps(alert, sort_keys=True) for alert in member.alerts()] for member in soak.members
    )
    for member, alerts in zip(soak.members[1:], others):
        check_same_items(f"alerts on {member.name}", alerts, first)
    return f"{len(first)} identical alerts on each member"


def check_sequences(soak):
    """Covers the alerts that aren't probes. An agent numbers its alert IDs from 1."""
    sequences = defaultdict(list)
    for alert in soak.steady_member.alerts():
        if alert["sender"]["kind"] == "agent":
            lane, number = alert["id"].rsplit("-", 1)
            sequences[lane].append(int(number))

    for lane, numbers in sequences.items():
        check_same_items(f"alerts in {lane}", numbers, range(1, max(numbers) + 1))
    return f"{len(sequences)} sequences without gaps"


def check_archive(soak):
    stored = {alert["id"] for alert in soak.steady_member.alerts()}
    archived = [
        alert["tiercel"]["alert_id"] for batch in received(soak)["archive"] for alert in batch
    ]
    check_same_items("archived alerts", set(archived), stored)
    return f"{len(stored)} alerts, {len(archived) - len(stored)} sent again"


def check_notifications(soak):
    bodies = received(soak)
    delivered = {
        receiver["name"]: receiver["delivered"]
        for receiver in soak.lab.api("receivers")["receivers"]
    }
    counters = soak.lab.api("counters")["notifications"]
    check_equal(
        "delivered notifications", counters["delivered"], counters["total"] - counters["canceled"]
    )

    for receiver in "webhook", "moving":
        envelopes = [body["tiercel"] for body in bodies[receiver]]
        ids = {envelope["notification_id"] for envelope in envelopes}
        unmarked = [
            envelope["notification_id"]
            for envelope in envelopes
            if not envelope["possible_duplicate"]
        ]
        check_equal(f"notifications at {receiver}", len(ids), delivered[receiver])
        check_same_items(f"unmarked notifications at {receiver}", unmarked, set(unmarked))

    # PagerDuty's requests have no notification ID.
    repeats = len(bodies["pagerduty"]) - delivered["pagerduty"]
    assert 0 <= repeats <= counters["result_unknown"], (
        f"{repeats} extra requests at pagerduty: {counters}"
    )

    requests = sum(len(bodies[receiver]) for receiver in ("webhook", "moving", "pagerduty"))
    return f"{counters['delivered']} delivered, {requests - counters['delivered']} sent again"


def check_cluster_counters(soak):
    alerts = soak.steady_member.alerts()
    outcomes = Counter(alert["outcome"]["kind"] for alert in alerts)
    for member in soak.members:
        counters = member.lab.api("counters?consistency=stale")
        counted = Counter(notified=counters["notified"], **counters["suppressed"])
        check_equal(f"accepted on {member.name}", counters["accepted"], len(alerts))
        check_equal(f"outcomes on {member.name}", counted, outcomes)
        check_equal(f"imbalance on {member.name}", counters["imbalance"], 0)
        check_equal(
            f"lost on {member.name}", counters["invalid"] + sum(counters["dropped"].values()), 0
        )

    terms = " + ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())
    return f"{len(alerts)} accepted = {terms}; {counters['retransmitted']} retransmitted"


def check_agent_balance(agent):
    """Checks the equations in docs/reference/durability.md, with no alerts pending."""
    metrics = agent.metrics()

    def total(*names):
        return int(sum(metrics[f"tiercel_agent_{name}_total"] for name in names))

    check_equal(
        f"events on {agent.name}",
        total("events_received", "events_dropped"),
        total("events_captured"),
    )
    check_equal(
        f"alerts on {agent.name}", total("alerts_spooled", "queue_alerts_dropped"), total("alerts")
    )
    removed, added = (
        total("alerts_acked", "spool_alerts_dropped"),
        total("alerts_spooled", "spool_alerts_recovered"),
    )
    check_equal(f"spool on {agent.name}", removed, added)
    return total


def check_agent_counters(soak):
    totals = {agent.name: check_agent_balance(agent) for agent in soak.agents}
    for agent in soak.agents:
        metrics = agent.metrics()
        if OVER_QUOTA_SERIES in metrics:
            metrics["tiercel_agent_journal_entries_lost_total"] -= metrics.pop(OVER_QUOTA_SERIES)
        losses = {
            name: value
            for name, value in metrics.items()
            if re.search("_(dropped|lost)_total", name) and value
        }
        check_equal(f"losses on {agent.name}", losses, {})

    name = soak.steady_agent.name
    total = totals[name]
    stored = [
        alert
        for alert in soak.steady_member.alerts()
        if alert["sender"] == {"kind": "agent", "name": name}
    ]
    check_equal(f"alerts stored from {name}", len(stored), total("alerts"))
    return (
        f"{name}: {total('events_captured')} events, none dropped; {len(stored)} alerts raised, "
        "acked and stored"
    )


def check_upload_quotas(soak):
    """Entries that weren't uploaded must appear as a gap in an incident."""
    incidents = soak.lab.api("incidents?limit=1000")["incidents"]
    details = (soak.lab.api(f"incidents/{incident['id']}") for incident in incidents)
    gaps = [gap for detail in details for gap in detail["activity"]["gaps"]]

    skipped = {agent.name: int(agent.metrics().get(OVER_QUOTA_SERIES, 0)) for agent in soak.agents}
    for name in filter(skipped.get, skipped):
        assert any(name in gap and "too much activity" in gap for gap in gaps), (
            f"no gap for {name}: {gaps}"
        )
    return "journal entries over the quota: " + ", ".join(
        f"{name} {count}" for name, count in skipped.items()
    )


def check_exits(soak):
    processes = soak.members + soak.agents
    for process in processes:
        check_equal(
            f"exit statuses of {process.name}",
            process.exit_statuses(),
            process.expected_exit_statuses(),
        )
        check_empty(
            f"panics in {process.name}", re.findall(".*(?:panicked|a panic).*", process.log())
        )
    for agent in soak.agents:
        check_equal(f"starts of {agent.name}", agent.starts(), 1 + len(agent.signals))
    return (
        ", ".join(f"{process.name} {len(process.signals)}" for process in processes)
        + ", all requested"
    )


def reports_missed_comparisons(alert):
    """Matches the warning and recovery of a member that missed two history comparisons in a row.

    The attempts are a minute apart, so two separate restarts can cause this.
    """
    fields = alert["output_fields"]
    return fields.get("component.checks") == ["history_replica"] and (
        fields["component.state"] == "ok"
        or "could not compare the history with all members" in alert["output"]
    )


def check_internal_alerts(soak):
    alerts = (
        alert for alert in soak.steady_member.alerts() if not reports_missed_comparisons(alert)
    )
    # The test kills processes often enough to count as a crash loop.
    rules = (
        alert["rule"]
        for alert in alerts
        if alert["output_fields"].get("component.checks") != ["restarts"]
    )
    internal = Counter(
        rule.removeprefix(INTERNAL_PREFIX) for rule in rules if rule.startswith(INTERNAL_PREFIX)
    )
    kills = sum(agent.signals.count(SIGKILL) for agent in soak.agents)
    check_empty("unexpected internal alerts", set(internal) - RESTART_RULES)
    check_equal("monitoring gaps", internal["monitoring gap"], kills)
    return ", ".join(f"{count} {rule}" for rule, count in internal.most_common())


def reports_only_restarts(component, reason):
    return component == "crashes" and "panics: " not in reason


def check_health(soak):
    for member in soak.members:
        check_equal(
            f"{member.name} quarantined", member.metrics()["tiercel_aggregator_quarantined"], 0
        )
        warnings = member.lab.api("cluster/doctor")["warnings"]
        check_empty(
            f"warnings on {member.name}",
            [text for text in warnings if not reports_only_restarts(text.split()[0], text)],
        )

    agents = soak.lab.api("agents")["agents"]
    check_equal(
        "agent states", [agent["state"] for agent in agents], ["connected"] * len(soak.agents)
    )
    for agent in agents:
        unhealthy = [
            str(part)
            for part in agent["components"]
            if not reports_only_restarts(part["name"], part["reason"])
        ]
        check_empty(f"unhealthy components on {agent['name']}", unhealthy)
    return "apart from the test's kills, doctor is clean on each member, and the agents are healthy"


def check_levels_off(samples):
    """Compares the last third of a run with the middle third. The first warms up the caches."""
    size = len(samples) // 3
    assert size, "too few samples"
    first, middle, last = map(Usage.median, (samples[:size], samples[size:-size], samples[-size:]))
    figures = f"{first} -> {middle} -> {last}"

    growth = (
        max(last.resident_mib / middle.resident_mib, last.anonymous_mib / middle.anonymous_mib) - 1
    )
    assert growth <= MEMORY_GROWTH_MAX, f"memory grew by {growth:.0%}: {figures}"
    assert last.descriptors - middle.descriptors <= DESCRIPTOR_GROWTH_MAX, (
        f"descriptors keep growing: {figures}"
    )
    return figures


CHECKS = {
    "probes": check_probes,
    "histories": check_histories,
    "alert IDs": check_sequences,
    "archive": check_archive,
    "notifications": check_notifications,
    "cluster counters": check_cluster_counters,
    "agent counters": check_agent_counters,
    "upload quotas": check_upload_quotas,
    "exits": check_exits,
    "internal alerts": check_internal_alerts,
    "health": check_health,
}
