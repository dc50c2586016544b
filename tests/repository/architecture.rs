//! Enforces the dependencies between crates, and the size of folders. Each error names the violated
//! invariant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sources::{code_lines, files_below, is_test, members, read, root};

/// Words that must not occur in some files.
struct Rule {
    invariant: &'static str,
    /// Files or directories.
    places: &'static [&'static str],
    /// Exceptions below `places`.
    except: &'static [&'static str],
    words: &'static [&'static str],
}

const RULES: &[Rule] = &[
    Rule {
        invariant: "detection, state and libs/alert do no IO and read no clock: time and randomness are arguments",
        places: &["detection/src", "libs/alert/src", "aggregator/state/src"],
        except: &[],
        words: &[
            "SystemTime::now",
            "Instant::now",
            "Timestamp::now",
            "Zoned::now",
            "std::fs",
            "std::net::Tcp",
            "std::net::Udp",
            "std::env",
            "std::process",
            "std::thread",
            "tokio::",
            "actix",
            "rand::",
            "Uuid::new_v4",
        ],
    },
    Rule {
        invariant: "detection does not depend on runtimes, kernel interfaces or protocols",
        places: &["detection/Cargo.toml"],
        except: &[],
        words: &[
            "tokio",
            "actix",
            "aya",
            "tonic",
            "prost",
            "openraft",
            "tiercel-proto",
            "tiercel-ebpf",
        ],
    },
    Rule {
        invariant: "libs/config reads no files, and only one module reads the environment",
        places: &["libs/config/src"],
        except: &["libs/config/src/environment.rs"],
        words: &["std::fs", "std::env", "std::process", "tokio::"],
    },
    Rule {
        invariant: "state does not depend on runtimes, the consensus library or receivers",
        places: &["aggregator/state/Cargo.toml"],
        except: &[],
        words: &[
            "tokio",
            "actix",
            "openraft",
            "reqwest",
            "tiercel-aggregator",
            "tiercel-notify",
        ],
    },
    Rule {
        invariant: "notify does not depend on the consensus library or actors",
        places: &["aggregator/notify/src", "aggregator/notify/Cargo.toml"],
        except: &[],
        words: &[
            "openraft",
            "actix::",
            "tiercel_aggregator",
            "tiercel-aggregator",
        ],
    },
    Rule {
        invariant: "proto does not depend on the rules engine, the consensus library or actors",
        places: &["proto/src", "proto/Cargo.toml"],
        except: &[],
        words: &[
            "openraft",
            "actix",
            "aya",
            "tiercel_aggregator",
            "tiercel_agent",
            "detection::engine",
            "detection::rule",
        ],
    },
    Rule {
        invariant: "the agent does not depend on the consensus library or receivers",
        places: &[
            "node-agent",
            "node-agent/Cargo.toml",
            "node-agent/capture/Cargo.toml",
            "node-agent/enrich/Cargo.toml",
            "node-agent/host/Cargo.toml",
            "node-agent/journal/Cargo.toml",
            "node-agent/response/Cargo.toml",
            "node-agent/uplink/Cargo.toml",
        ],
        except: &[],
        words: &[
            "openraft",
            "redb",
            "tiercel_aggregator",
            "tiercel-aggregator",
        ],
    },
    Rule {
        invariant: "the aggregator does not depend on kernel interfaces",
        places: &["aggregator/src", "aggregator/Cargo.toml"],
        except: &[],
        words: &[
            "aya",
            "tiercel_ebpf",
            "tiercel-ebpf",
            "tiercel_agent",
            "tiercel-agent",
        ],
    },
    Rule {
        invariant: "only the crate raft uses openraft",
        places: &[
            "aggregator/src",
            "aggregator/Cargo.toml",
            "aggregator/api",
            "aggregator/config",
            "aggregator/history",
        ],
        // This file only sets the log level of openraft.
        except: &["aggregator/src/cli/mod.rs"],
        words: &["openraft::", "use openraft", "openraft.workspace"],
    },
    Rule {
        invariant: "only the capture crate uses aya",
        places: &[
            "node-agent/src",
            "node-agent/capture/src",
            "node-agent/enrich/src",
            "node-agent/host/src",
            "node-agent/journal/src",
            "node-agent/response/src",
            "node-agent/uplink/src",
        ],
        except: &["node-agent/capture/src"],
        words: &["aya::"],
    },
    Rule {
        invariant: "only libs/tls configures TLS between our programs, and only libs/http-client for outgoing HTTP",
        places: &[
            "proto/src",
            "node-agent/src",
            "node-agent/capture/src",
            "node-agent/enrich/src",
            "node-agent/host/src",
            "node-agent/journal/src",
            "node-agent/response/src",
            "node-agent/uplink/src",
            "aggregator/src",
            "aggregator/api/src",
            "aggregator/config/src",
            "aggregator/history/src",
            "aggregator/notify/src",
            "aggregator/raft/src",
            "ctl/src",
            "loadtest/src",
            "tests/support/attacks",
            "tests/support/harness",
            "libs",
        ],
        except: &["libs/tls", "libs/http-client/src/tls.rs"],
        words: &[
            "ServerConfig::builder",
            "ClientConfig::builder",
            "dangerous()",
            "danger_accept_invalid",
        ],
    },
    Rule {
        invariant: "only libs/http-client sends HTTP requests to other hosts",
        places: &[
            "node-agent/src",
            "node-agent/capture/src",
            "node-agent/enrich/src",
            "node-agent/host/src",
            "node-agent/journal/src",
            "node-agent/response/src",
            "node-agent/uplink/src",
            "aggregator/src",
            "aggregator/api/src",
            "aggregator/config/src",
            "aggregator/history/src",
            "aggregator/notify/src",
            "aggregator/raft/src",
        ],
        except: &["node-agent/enrich/src/containers/lookup/docker.rs"],
        words: &["reqwest"],
    },
    Rule {
        invariant: "only ebpf, capture, memory.rs and the fork of the responder contain unsafe code",
        places: &[
            "detection/src",
            "proto/src",
            "aggregator/src",
            "aggregator/api/src",
            "aggregator/config/src",
            "aggregator/history/src",
            "aggregator/notify/src",
            "aggregator/raft/src",
            "aggregator/state/src",
            "certs/src",
            "ctl/src",
            "node-agent/src",
            "node-agent/capture/src",
            "node-agent/enrich/src",
            "node-agent/host/src",
            "node-agent/journal/src",
            "node-agent/response/src",
            "node-agent/uplink/src",
            "loadtest/src",
            "tests/support/attacks",
            "tests/support/harness",
            "libs",
        ],
        except: &[
            "node-agent/capture/src",
            "node-agent/host/src/memory.rs",
            "node-agent/response/src/responder/fork.rs",
        ],
        words: &["unsafe {", "unsafe fn", "unsafe impl"],
    },
    Rule {
        invariant: "every queue has a limit, which do_send and unbounded channels ignore",
        places: &[
            "node-agent/src",
            "node-agent/capture/src",
            "node-agent/enrich/src",
            "node-agent/host/src",
            "node-agent/journal/src",
            "node-agent/response/src",
            "node-agent/uplink/src",
            "aggregator/src",
            "aggregator/api/src",
            "aggregator/config/src",
            "aggregator/history/src",
            "aggregator/notify/src",
            "aggregator/raft/src",
        ],
        except: &[],
        words: &[".do_send(", "unbounded_channel", "mpsc::channel()"],
    },
    Rule {
        invariant: "tiercelctl uses only the public API",
        places: &["ctl/Cargo.toml"],
        except: &[],
        words: &[
            "tiercel-aggregator",
            "tiercel-agent",
            "tiercel-detection",
            "openraft",
        ],
    },
];

/// Each of the `RULES` forbids some words in the code of some directories, tests excluded.
#[test]
fn dependencies_follow_the_architecture() {
    let root = root();
    let mut errors = String::new();
    let mut files_read = 0_usize;
    for rule in RULES {
        for file in rule
            .places
            .iter()
            .flat_map(|place| files_below(&root.join(place)))
        {
            if rule
                .except
                .iter()
                .any(|exception| file.starts_with(root.join(exception)))
            {
                continue;
            }
            if is_test(&file) {
                continue;
            }
            files_read += 1;
            for (number, line) in code_lines(&read(&file)) {
                for word in rule.words.iter().filter(|word| contains_word(line, word)) {
                    let shown = file
                        .strip_prefix(root)
                        .expect("files are below the root")
                        .display();
                    writeln!(
                        errors,
                        "{shown}:{number}: `{word}` violates: {}",
                        rule.invariant
                    )
                    .expect("writing to a string");
                }
            }
        }
    }
    assert!(
        files_read > 50,
        "read only {files_read} files: update the list of places"
    );
    assert!(errors.is_empty(), "\n{errors}");
}

/// Our crates that a crate may use outside of its tests, directly or through others. Names are
/// without `tiercel-`.
const DEPENDENCIES: &[(&str, &str)] = &[
    ("ebpf", ""),
    ("libs/alert", ""),
    ("libs/cli", ""),
    ("libs/config", ""),
    ("libs/disk", ""),
    ("libs/health", ""),
    ("libs/read-buffer", ""),
    ("libs/tls", ""),
    ("libs/http-client", "tls"),
    ("libs/http-server", "tls"),
    ("libs/oci", "http-client tls"),
    ("proto", "alert"),
    ("proto/rest", ""),
    ("detection", "alert config"),
    ("certs", "alert cli disk http-client proto tls"),
    (
        "ctl",
        "alert cli config disk http-client oci proto rest tls",
    ),
    (
        "node-agent",
        "agent-capture agent-enrich agent-host agent-journal agent-response agent-uplink alert certs cli config detection disk ebpf health http-client http-server oci proto read-buffer rest scap tls",
    ),
    ("node-agent/host", "alert config detection health"),
    (
        "node-agent/capture",
        "agent-host alert config detection ebpf health",
    ),
    (
        "node-agent/enrich",
        "agent-capture agent-host alert config detection ebpf health http-client tls",
    ),
    (
        "node-agent/uplink",
        "agent-host alert certs cli config detection disk health http-client proto rest tls",
    ),
    (
        "node-agent/journal",
        "agent-capture agent-enrich agent-host agent-uplink alert certs cli config detection disk ebpf health http-client proto rest tls",
    ),
    (
        "node-agent/response",
        "agent-capture agent-enrich agent-host agent-journal agent-uplink alert certs cli config detection disk ebpf health http-client proto rest tls",
    ),
    ("node-agent/scap", "alert config detection read-buffer"),
    (
        "aggregator/state",
        "alert config detection health proto tls",
    ),
    (
        "aggregator/notify",
        "alert config detection health http-client proto state tls",
    ),
    (
        "aggregator/raft",
        "alert config detection disk health http-server proto state tls",
    ),
    (
        "aggregator/history",
        "alert config detection disk health http-client proto rest state tls",
    ),
    (
        "aggregator/config",
        "alert certs cli config detection disk health history http-client http-server notify proto raft rest state tls",
    ),
    (
        "aggregator/api",
        "aggregator-config alert certs cli config detection disk health history http-client http-server notify proto raft rest state tls",
    ),
    (
        "aggregator",
        "aggregator-config alert api certs cli config detection disk health history http-client http-server notify proto raft rest state tls",
    ),
    (
        "tests",
        "alert certs cli disk http-client ports proto skip tls",
    ),
    ("tests/support/interpose", ""),
    ("tests/support/ports", ""),
    ("tests/support/skip", ""),
    (
        "loadtest",
        "alert certs cli disk http-client ports proto skip tests tls",
    ),
];

#[test]
fn crates_depend_only_on_those_below_them() {
    // Read the manifests. `names` maps the directory of each crate to its name, and `direct` maps
    // that name to the crates of the workspace that it uses.
    let mut names = BTreeMap::new();
    let mut direct = BTreeMap::new();
    for member in members() {
        let manifest = read(&root().join(&member).join("Cargo.toml"));
        let name = manifest
            .lines()
            .find_map(|line| line.strip_prefix("name = "))
            .expect("a crate has a name");
        let name = name
            .trim_matches('"')
            .trim_start_matches("tiercel-")
            .to_owned();
        let section = manifest
            .lines()
            .skip_while(|line| *line != "[dependencies]")
            .skip(1);
        let section = section.take_while(|line| !line.starts_with('['));
        let test_only_dependency = section
            .clone()
            .find(|line| line.starts_with("proptest") || line.starts_with("expect-test"));
        assert_eq!(
            test_only_dependency, None,
            "move it to [dev-dependencies] of {member}"
        );
        let workspace_crates = section.filter_map(|line| line.strip_prefix("tiercel-"));
        let workspace_crates: Vec<String> = workspace_crates
            .filter_map(|rest| rest.split(['.', ' ']).next())
            .map(str::to_owned)
            .collect();
        direct.insert(name.clone(), workspace_crates);
        names.insert(member, name);
    }

    // `DEPENDENCIES` must allow every crate that a crate uses, directly or through others.
    let mut errors = String::new();
    for (member, name) in &names {
        let allowed = DEPENDENCIES.iter().find(|(known, _)| known == member);
        let (_, allowed) = allowed
            .unwrap_or_else(|| panic!("add {member} to DEPENDENCIES and to ARCHITECTURE.md"));
        let mut seen = BTreeSet::new();
        let mut pending = vec![name];
        while let Some(user) = pending.pop() {
            for used in direct[user].iter().filter(|used| seen.insert(*used)) {
                if !allowed.split(' ').any(|allowed| allowed == used) {
                    writeln!(
                        errors,
                        "{member} must not depend on {used}, which {user} uses"
                    )
                    .expect("writing to a string");
                }
                pending.push(used);
            }
        }
    }
    assert!(
        errors.is_empty(),
        "\n{errors}each crate uses only crates below it: see DEPENDENCIES"
    );
}

/// Limit for the source files in a folder.
const FILES_MAX: usize = 20;

/// Folders that may exceed [`FILES_MAX`], because they are flat lists, such as one file per
/// command.
const LISTS: [&str; 4] = [
    "aggregator/web/src/components",
    "aggregator/api/src/v1",
    "ebpf/src/bpf",
    "ctl/src/commands",
];

#[test]
fn folders_are_small() {
    let patterns = ["*.rs", "*.c", "*.h", "*.ts", "*.tsx", "*.css"];
    let listed = Command::new("git")
        .arg("ls-files")
        .args(patterns)
        .current_dir(root())
        .output()
        .expect("git is installed");
    let mut files = BTreeMap::<PathBuf, usize>::new();
    for file in String::from_utf8_lossy(&listed.stdout).lines() {
        *files.entry(Path::new(file).with_file_name("")).or_default() += 1;
    }
    assert!(files.len() > 100, "found only {files:?}");
    files.retain(|folder, files| {
        *files > FILES_MAX && !LISTS.iter().any(|list| folder == Path::new(list))
    });
    assert!(
        files.is_empty(),
        "divide folders with more than {FILES_MAX} files by subject: {files:?}"
    );
}

/// Returns whether a line contains a whole word.
fn contains_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let continues = word.ends_with(char::is_alphanumeric)
            && line[at + word.len()..].starts_with(char::is_alphanumeric);
        !continues
            && !line[..at].ends_with(|before: char| before.is_alphanumeric() || before == '_')
    })
}
