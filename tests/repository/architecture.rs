//! Enforces crate dependency rules and directory size limits. Each error names the invariant that
//! was violated.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sources::{code_lines, is_test, read, root, source_files, workspace_members};

/// Forbids a set of words in non-test code under the given paths.
struct Rule {
    invariant: &'static str,
    /// Files or directories.
    paths: &'static [&'static str],
    /// Subpaths that are exempt from the rule.
    except: &'static [&'static str],
    forbidden_words: &'static [&'static str],
}

const RULES: &[Rule] = &[
    Rule {
        invariant: "detection, state, investigation and libs/alert do no I/O and never read the \
             clock; time and randomness are passed in",
        paths: &[
            "detection/src",
            "libs/alert/src",
            "aggregator/state/src",
            "aggregator/investigation/src",
        ],
        except: &[],
        forbidden_words: &[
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
        paths: &["detection/Cargo.toml"],
        except: &[],
        forbidden_words: &[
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
        paths: &["libs/config/src"],
        except: &["libs/config/src/environment.rs"],
        forbidden_words: &["std::fs", "std::env", "std::process", "tokio::"],
    },
    Rule {
        invariant: "state does not depend on runtimes, the consensus library or receivers",
        paths: &["aggregator/state/Cargo.toml"],
        except: &[],
        forbidden_words: &[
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
        paths: &["aggregator/notify/src", "aggregator/notify/Cargo.toml"],
        except: &[],
        forbidden_words: &[
            "openraft",
            "actix::",
            "tiercel_aggregator",
            "tiercel-aggregator",
        ],
    },
    Rule {
        invariant: "proto does not depend on the rules engine, the consensus library or actors",
        paths: &["proto/src", "proto/Cargo.toml"],
        except: &[],
        forbidden_words: &[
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
        paths: &[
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
        forbidden_words: &[
            "openraft",
            "redb",
            "tiercel_aggregator",
            "tiercel-aggregator",
        ],
    },
    Rule {
        invariant: "the aggregator does not depend on kernel interfaces",
        paths: &["aggregator/src", "aggregator/Cargo.toml"],
        except: &[],
        forbidden_words: &[
            "aya",
            "tiercel_ebpf",
            "tiercel-ebpf",
            "tiercel_agent",
            "tiercel-agent",
        ],
    },
    Rule {
        invariant: "only the raft crate uses openraft",
        paths: &[
            "aggregator/src",
            "aggregator/Cargo.toml",
            "aggregator/api",
            "aggregator/config",
            "aggregator/history",
        ],
        // This file only sets openraft's log level.
        except: &["aggregator/src/cli/mod.rs"],
        forbidden_words: &["openraft::", "use openraft", "openraft.workspace"],
    },
    Rule {
        invariant: "only the capture crate uses aya",
        paths: &[
            "node-agent/src",
            "node-agent/capture/src",
            "node-agent/enrich/src",
            "node-agent/host/src",
            "node-agent/journal/src",
            "node-agent/response/src",
            "node-agent/uplink/src",
        ],
        except: &["node-agent/capture/src"],
        forbidden_words: &["aya::"],
    },
    Rule {
        invariant: "TLS is configured only in libs/tls (between our binaries) and libs/http-client (for \
             outgoing HTTP)",
        paths: &[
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
        forbidden_words: &[
            "ServerConfig::builder",
            "ClientConfig::builder",
            "dangerous()",
            "danger_accept_invalid",
        ],
    },
    Rule {
        invariant: "only libs/http-client sends HTTP requests to other hosts",
        paths: &[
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
        forbidden_words: &["reqwest"],
    },
    Rule {
        invariant: "only ebpf, capture, memory.rs and the responder's fork.rs contain unsafe code",
        paths: &[
            "detection/src",
            "proto/src",
            "aggregator/src",
            "aggregator/api/src",
            "aggregator/config/src",
            "aggregator/history/src",
            "aggregator/investigation/src",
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
        forbidden_words: &["unsafe {", "unsafe fn", "unsafe impl"],
    },
    Rule {
        invariant: "every queue is bounded, so do_send and unbounded channels are not allowed",
        paths: &[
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
        forbidden_words: &[".do_send(", "unbounded_channel", "mpsc::channel()"],
    },
    Rule {
        invariant: "tiercelctl uses only the public API",
        paths: &["ctl/Cargo.toml"],
        except: &[],
        forbidden_words: &[
            "tiercel-aggregator",
            "tiercel-agent",
            "tiercel-detection",
            "openraft",
        ],
    },
];

#[test]
fn dependencies_follow_the_architecture() {
    let root = root();
    let mut errors = String::new();
    let mut files_read = 0_usize;
    for rule in RULES {
        for file in rule
            .paths
            .iter()
            .flat_map(|path| source_files(&root.join(path)))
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
                for word in rule
                    .forbidden_words
                    .iter()
                    .filter(|word| contains_word(line, word))
                {
                    let relative_path = file
                        .strip_prefix(root)
                        .expect("files are under the root")
                        .display();
                    writeln!(
                        errors,
                        "{relative_path}:{number}: `{word}` violates: {}",
                        rule.invariant
                    )
                    .expect("writing to a string");
                }
            }
        }
    }
    assert!(
        files_read > 50,
        "read only {files_read} files; update the paths in RULES"
    );
    assert!(errors.is_empty(), "\n{errors}");
}

/// The workspace crates that each crate may depend on, directly or transitively, excluding
/// dev-dependencies. Names omit the `tiercel-` prefix.
const ALLOWED_DEPENDENCIES: &[(&str, &str)] = &[
    ("ebpf", ""),
    ("libs/alert", "linux panic"),
    ("libs/cli", ""),
    ("libs/codec", ""),
    ("libs/config", ""),
    ("libs/disk", ""),
    ("libs/health", "disk panic"),
    ("libs/linux", ""),
    ("libs/panic", ""),
    ("libs/read-buffer", ""),
    ("libs/tls", "disk"),
    ("libs/http-client", "disk tls"),
    ("libs/http-server", "disk panic tls"),
    ("libs/oci", "disk http-client tls"),
    ("proto", "alert linux panic"),
    ("proto/rest", ""),
    ("detection", "alert config linux panic"),
    ("certs", "alert cli disk http-client linux panic proto tls"),
    (
        "ctl",
        "alert cli config disk http-client linux oci panic proto rest tls",
    ),
    (
        "node-agent",
        "agent-capture agent-enrich agent-host agent-journal agent-response agent-uplink alert certs cli config detection disk ebpf health http-client http-server linux oci panic proto read-buffer rest scap tls",
    ),
    (
        "node-agent/host",
        "alert config detection disk health linux panic",
    ),
    (
        "node-agent/capture",
        "agent-host alert config detection disk ebpf health linux panic",
    ),
    (
        "node-agent/enrich",
        "agent-capture agent-host alert config detection disk ebpf health http-client linux panic tls",
    ),
    (
        "node-agent/uplink",
        "agent-host alert certs cli config detection disk health http-client linux panic proto rest tls",
    ),
    (
        "node-agent/journal",
        "agent-capture agent-enrich agent-host agent-uplink alert certs cli config detection disk ebpf health http-client linux panic proto rest tls",
    ),
    (
        "node-agent/response",
        "agent-capture agent-enrich agent-host agent-journal agent-uplink alert certs cli config detection disk ebpf health http-client linux panic proto rest tls",
    ),
    (
        "node-agent/scap",
        "alert config detection linux panic read-buffer",
    ),
    (
        "aggregator/state",
        "alert codec config detection disk health linux panic proto tls",
    ),
    (
        "aggregator/notify",
        "alert codec config detection disk health http-client linux panic proto state tls",
    ),
    (
        "aggregator/raft",
        "alert codec config detection disk health http-server linux panic proto state tls",
    ),
    (
        "aggregator/history",
        "alert codec config detection disk health http-client linux panic proto rest state tls",
    ),
    (
        "aggregator/investigation",
        "alert codec config detection disk health linux panic proto rest state tls",
    ),
    (
        "aggregator/config",
        "alert certs cli codec config detection disk health history http-client http-server linux notify panic proto raft rest state tls",
    ),
    (
        "aggregator/api",
        "aggregator-config alert certs cli codec config detection disk health history http-client http-server investigation linux notify panic proto raft rest state tls",
    ),
    (
        "aggregator",
        "aggregator-config alert api certs cli codec config detection disk health history http-client http-server investigation linux notify panic proto raft rest state tls",
    ),
    (
        "tests",
        "alert certs cli disk http-client linux panic ports proto skip tls",
    ),
    (
        "tests/support/generate",
        "alert config detection linux panic",
    ),
    ("tests/support/golden", ""),
    ("tests/support/interpose", ""),
    ("tests/support/ports", ""),
    ("tests/support/skip", ""),
    (
        "loadtest",
        "alert certs cli disk http-client linux panic ports proto skip tests tls",
    ),
];

#[test]
fn crates_depend_only_on_lower_layers() {
    let mut names_by_directory = BTreeMap::new();
    let mut direct_dependencies = BTreeMap::new();
    for member in workspace_members() {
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
            "move this dependency to [dev-dependencies] in {member}"
        );
        let workspace_crates = section.filter_map(|line| line.strip_prefix("tiercel-"));
        let workspace_crates: Vec<String> = workspace_crates
            .filter_map(|rest| rest.split(['.', ' ']).next())
            .map(str::to_owned)
            .collect();
        direct_dependencies.insert(name.clone(), workspace_crates);
        names_by_directory.insert(member, name);
    }

    // `ALLOWED_DEPENDENCIES` must list every direct and transitive dependency.
    let mut errors = String::new();
    for (member, name) in &names_by_directory {
        let allowed = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(known, _)| known == member);
        let (_, allowed) = allowed.unwrap_or_else(|| {
            panic!("add {member} to ALLOWED_DEPENDENCIES and to ARCHITECTURE.md")
        });
        let mut seen = BTreeSet::new();
        let mut pending = vec![name];
        while let Some(dependent) = pending.pop() {
            for dependency in direct_dependencies[dependent]
                .iter()
                .filter(|dependency| seen.insert(*dependency))
            {
                if !allowed.split(' ').any(|allowed| allowed == dependency) {
                    writeln!(
                        errors,
                        "{member} must not depend on {dependency} (via {dependent})"
                    )
                    .expect("writing to a string");
                }
                pending.push(dependency);
            }
        }
    }
    assert!(
        errors.is_empty(),
        "\n{errors}crates may depend only on lower layers; see ALLOWED_DEPENDENCIES"
    );
}

/// Maximum number of source files in a directory.
const FILES_MAX: usize = 20;

/// Directories that may exceed [`FILES_MAX`] because they are flat lists, such as one file per
/// command.
const FLAT_DIRECTORIES: [&str; 4] = [
    "aggregator/web/src/components",
    "aggregator/api/src/v1",
    "ebpf/src/bpf",
    "ctl/src/commands",
];

#[test]
fn directories_are_small() {
    let patterns = ["*.rs", "*.c", "*.h", "*.ts", "*.tsx", "*.css"];
    let output = Command::new("git")
        .arg("ls-files")
        .args(patterns)
        .current_dir(root())
        .output()
        .expect("git is installed");
    let mut file_counts = BTreeMap::<PathBuf, usize>::new();
    for file in String::from_utf8_lossy(&output.stdout).lines() {
        *file_counts
            .entry(Path::new(file).with_file_name(""))
            .or_default() += 1;
    }
    assert!(file_counts.len() > 100, "found only {file_counts:?}");
    file_counts.retain(|directory, files| {
        *files > FILES_MAX
            && !FLAT_DIRECTORIES
                .iter()
                .any(|flat| directory == Path::new(flat))
    });
    assert!(
        file_counts.is_empty(),
        "split directories with more than {FILES_MAX} files by topic: {file_counts:?}"
    );
}

/// Returns whether `word` appears in `line` as a whole word.
fn contains_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(start, _)| {
        let is_prefix_of_longer_word = word.ends_with(char::is_alphanumeric)
            && line[start + word.len()..].starts_with(char::is_alphanumeric);
        !is_prefix_of_longer_word
            && !line[..start].ends_with(|before: char| before.is_alphanumeric() || before == '_')
    })
}
