//! Scripted rollout tests. The canary period is 60 seconds.

use super::*;
use crate::tests::ada;
use crate::{AuthorKind, Command, Reply, State, UserAction};

/// Parses a script line such as `push VERSION [SELECTOR [CANARY]]` or `passed AGENT VERSION`.
/// `SELECTOR` and `CANARY` are comma-separated matchers, or `all` to match every node. `trying`,
/// `passed` and `flooded` report an agent's result as pending, passed and failed, respectively.
pub(crate) fn command(at: UnixMillis, verb: &str, words: &[&str]) -> Command {
    let number = |position: usize| words[position].parse().unwrap();
    let matchers = |position: usize| {
        let specs = words
            .get(position)
            .into_iter()
            .filter(|text| **text != "all")
            .flat_map(|text| text.split(','));
        Matchers::new(specs.map(|text| text.parse().unwrap()).collect())
    };
    let report = |result| {
        let report = BundleReport {
            active: number(1),
            assigned: number(1),
            result,
        };
        (
            Author::new(AuthorKind::Agent, words[0]),
            BundleChange::Report(report),
        )
    };
    let (author, change) = match verb {
        "push" => {
            let bundle = Bundle {
                version: number(0),
                selector: matchers(1),
                canary: matchers(2),
                canary_period_ms: 60_000,
                comment: "comment".into(),
                content: "content".into(),
                signature: "signature".into(),
            };
            (ada(), BundleChange::Push(bundle))
        }
        "promote" => (ada(), BundleChange::Promote { version: number(0) }),
        "rollback" => (
            ada(),
            BundleChange::RollBack {
                version: number(0),
                entire_pool: words.contains(&"pool"),
            },
        ),
        "trying" => report(BundleResult::Pending),
        "passed" => report(BundleResult::Passed),
        "flooded" => report(BundleResult::Failed("too many alerts".into())),
        _ => return crate::tests::command(at, verb, words),
    };
    Command::UserAction {
        at,
        author,
        action: UserAction::ChangeBundles(change),
    }
}

/// Runs a script in which each line starts with a time in seconds. `node LABEL... => VERSION`
/// asserts which bundle a node with those labels gets (0 for none). Any other line is a command,
/// which must succeed unless it ends with `=> ERROR`.
#[track_caller]
fn check(script: &str) -> State {
    let mut state = State::default();
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        let (words, expected) = line.split_once(" => ").unwrap_or((line, ""));
        let words: Vec<_> = words.split(' ').collect();
        let at = UnixMillis(words[0].parse::<u64>().unwrap() * 1000);
        let actual = if words[1] == "node" {
            let labels = words.iter().filter_map(|label| label.split_once('='));
            let labels = labels
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect();
            state
                .rule_bundles()
                .assigned_to(&labels)
                .map_or(0, |rollout| rollout.bundle.version)
                .to_string()
        } else if let Reply::UserAction(Err(error)) =
            state.apply(command(at, words[1], &words[2..])).reply
        {
            format!("{error:?}")
        } else {
            String::new()
        };
        assert_eq!(actual, expected, "{line}");
    }
    state
}

#[test]
fn bundle_is_promoted_when_all_running_canary_nodes_have_passed() {
    for last in ["passed b 2", "stopped b"] {
        check(&format!(
            "0 heartbeat a
             0 heartbeat b
             0 push 1
             0 push 2 all canary=yes
             0 node canary=yes => 2
             5 passed a 2
             5 node => 1
             9 trying b 2
             65 passed a 2
             65 node => 1
             69 {last}
             69 node => 2"
        ));
    }
}

#[test]
fn bundle_without_canary_nodes_waits_for_an_operator() {
    check(
        "0 push 1 all canary=typo
         900 heartbeat a
         900 node => 0
         900 promote 1
         900 node => 1
         900 rollback 1
         900 promote 1 => Outdated",
    );
}

#[test]
fn failure_rolls_back_a_bundle_only_during_its_canary_period() {
    let state = check(
        "0 push 1
         90 flooded a 1
         90 node => 1
         100 push 2
         189 flooded a 2
         189 node => 1
         200 push 3 all canary=yes
         900 flooded a 3
         900 node canary=yes => 1",
    );
    assert_eq!(
        state.rule_bundles().get(3).unwrap().stage,
        Stage::RolledBack("failed on a: too many alerts".into())
    );
    assert_eq!(
        state.audit_log().next().unwrap().author.to_string(),
        "agent a"
    );
}

#[test]
fn node_belongs_to_the_most_specific_pool() {
    check(
        "0 push 1 gpu=yes,zone=b
         0 push 2 gpu=yes
         0 push 3 zone=~a|b
         0 push 4
         0 node gpu=yes zone=b => 1
         0 node gpu=yes zone=a => 2
         0 node zone=a => 3
         0 node zone=c => 4
         0 push 5 gpu=yes
         0 node gpu=yes => 5
         0 rollback 5 pool
         0 node gpu=yes => 4",
    );
}

#[test]
fn rollback_skips_a_bundle_that_was_never_promoted() {
    check(
        "0 push 1
         0 push 2 all canary=yes
         0 push 2 => Outdated
         0 push 3
         0 rollback 3
         0 node canary=yes => 1
         0 rollback 3 => Outdated
         0 rollback 4 => NotFound",
    );
}

#[test]
fn needed_bundles_are_not_evicted() {
    let pushes: String = (2..200)
        .map(|version| format!("0 push {version}\n"))
        .collect();
    let state = check(&format!("0 push 1 gpu=yes\n{pushes}0 node gpu=yes => 1"));
    assert_eq!(state.rule_bundles().iter().count(), BUNDLES_MAX);

    let pools: String = (1..=BUNDLES_MAX)
        .map(|version| format!("0 push {version} pool={version}\n"))
        .collect();
    check(&format!("{pools}0 push {} => TooMany", BUNDLES_MAX + 1));
}
