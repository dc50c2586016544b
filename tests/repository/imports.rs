//! Enforces the direction of imports within each crate.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::sources::{code_lines, is_test, read, root, source_files, workspace_members};

#[test]
fn modules_have_no_import_cycles() {
    let sources = workspace_members().into_iter().map(|member| {
        let directory = if member == "tests" { "support" } else { "src" };
        root().join(member).join(directory)
    });
    let cycles: Vec<String> = sources
        .flat_map(|source| {
            find_cycles(&source)
                .into_iter()
                .map(move |cycle| format!("{}:\n    {}", source.display(), cycle.join("\n    ")))
        })
        .collect();
    assert!(
        cycles.is_empty(),
        "\nimport cycles found; move the shared code to a lower-level module:\n{}",
        cycles.join("\n")
    );
}

#[test]
fn handlers_do_not_use_each_other() {
    let imports = find_imports(&root().join("aggregator/api/src"));

    // A handler is a direct child of `v1` or `compat`, such as `v1::alerts`.
    let enclosing_handler = |module: &ModulePath| {
        module
            .get(..2)
            .filter(|path| path[0] == "v1" || path[0] == "compat")
            .map(<[_]>::to_vec)
    };
    assert!(
        imports
            .iter()
            .any(|import| enclosing_handler(&import.from).is_some()),
        "found no handlers"
    );
    let is_between_handlers = |import: &&Import| {
        enclosing_handler(&import.from)
            .zip(enclosing_handler(&import.to))
            .is_some_and(|(from, to)| from != to)
    };
    let locations: Vec<_> = imports
        .iter()
        .filter(is_between_handlers)
        .map(|import| &import.location)
        .collect();
    assert!(
        locations.is_empty(),
        "move code that handlers share to `resources` or `server`: {locations:?}"
    );
}

/// Tests the cycle checker itself on a fixture crate.
#[test]
fn cycles_are_reported_with_file_and_line() {
    let directory = tempfile::tempdir().expect("failed to create temporary directory");

    // Writes a source file and returns the imports that now form cycles.
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().expect("files are in directories"))
            .expect("failed to create directory");
        fs::write(path, text).expect("failed to write file");
        find_cycles(directory.path()).concat()
    };

    // `log` imports `state`, which imports `wire`. There's no cycle, because comments and tests are
    // ignored.
    write(
        "lib.rs",
        "mod log;\nmod state;\nmod wire;\npub use wire::Message;\n",
    );
    write(
        "log.rs",
        "// crate::state is below\nuse crate::state::{\n    Entry,\n};\n",
    );
    write(
        "state/mod.rs",
        "mod apply;\npub use self::store::rows::Row as Line;\n#[cfg(test)]\nmod tests {\n    use crate::log;\n}\n",
    );
    write(
        "state/apply.rs",
        "use super::Entry;\nuse super::super::wire::encode;\n",
    );
    assert_eq!(write("wire.rs", "fn encode() {}\n"), [""; 0]);

    // Importing `state` from `wire` creates a cycle.
    assert_eq!(
        write("wire.rs", "\nuse crate::{state::apply, log::write};\n"),
        [
            "state/apply.rs:2: state imports wire",
            "wire.rs:2: wire imports state"
        ]
    );

    // Now `state` imports `Message`, which `lib.rs` re-exports from `wire`, and `wire` calls `log`.
    // Since `log` imports `state`, that's a cycle of length three.
    write("state/apply.rs", "use crate::Message;\n");
    assert_eq!(
        write("wire.rs", "fn encode() { super::log::write() }\n").len(),
        3,
        "a re-export should not hide an import"
    );
    write("wire.rs", "");

    // Nested directories can form a cycle too, even through different files: `store` imports
    // `index`, which imports `Line`, a re-export from `store`.
    write("state/store/rows.rs", "");
    write("state/index/tree.rs", "");
    assert_eq!(
        write(
            "state/store/file.rs",
            "use crate::state::index::{self, tree::Tree};\n"
        ),
        [""; 0]
    );
    assert_eq!(
        write("state/index/search.rs", "use crate::state::Line;\n"),
        [
            "state/index/search.rs:1: index imports store",
            "state/store/file.rs:1: store imports index"
        ]
    );
}

/// A path relative to the crate root, split at `::`.
type ModulePath = Vec<String>;

#[derive(Debug)]
struct Import {
    from: ModulePath,
    to: ModulePath,
    /// File and line.
    location: String,
}

/// Maps each pair of sibling modules (importer, imported) to the file and line of the first import.
type Graph<'a> = BTreeMap<(&'a str, &'a str), &'a str>;

/// For each module whose children have an import cycle, returns the shortest such cycle.
fn find_cycles(source_dir: &Path) -> Vec<Vec<String>> {
    let imports = find_imports(source_dir);
    let mut graphs = BTreeMap::<&[String], Graph<'_>>::new();
    for Import { from, to, location } in &imports {
        let Some(depth) = from.iter().zip(to).position(|(from, to)| from != to) else {
            continue;
        };
        graphs
            .entry(&from[..depth])
            .or_default()
            .entry((&from[depth], &to[depth]))
            .or_insert(location);
    }
    let shortest = |graph: Graph<'_>| {
        graph
            .keys()
            .filter_map(|(start, next)| shortest_cycle(&graph, start, next))
            .min_by_key(Vec::len)
    };
    graphs.into_values().filter_map(shortest).collect()
}

/// Returns the shortest cycle that starts with `start` importing `next`, as one line per import.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str, next: &'a str) -> Option<Vec<String>> {
    let mut predecessors = BTreeMap::from([(next, start)]);
    let mut queue = VecDeque::from([next]);
    while let Some(module) = queue.pop_front().filter(|module| *module != start) {
        for (_, to) in graph.keys().filter(|(from, _)| *from == module) {
            if !predecessors.contains_key(to) {
                predecessors.insert(to, module);
                queue.push_back(to);
            }
        }
    }
    let mut lines = Vec::new();
    let mut to = start;
    while lines.is_empty() || to != start {
        let from = *predecessors.get(to)?;
        lines.insert(0, format!("{}: {from} imports {to}", graph[&(from, to)]));
        to = from;
    }
    Some(lines)
}

/// Returns a crate's internal imports, excluding tests. Re-exports are resolved to the defining
/// module.
fn find_imports(source_dir: &Path) -> Vec<Import> {
    // The first group matches a `use` declaration, and the second an inline `crate::` or `super::`
    // path.
    let import_pattern =
        Regex::new(r"(?m)^ *(?:pub\S* )?use ([^;]+);|\b((?:crate|super)(?:::\w+)+)")
            .expect("the pattern is valid");
    let is_module = |path: &[String]| {
        let path = source_dir.join(path.join("/"));
        path.is_dir() || path.with_extension("rs").is_file()
    };

    // Record each top-level import as an alias for its target, so that re-exports can be resolved.
    let mut imports = Vec::new();
    let mut aliases = BTreeMap::new();
    for file in source_files(source_dir)
        .into_iter()
        .filter(|file| !is_test(file))
    {
        let relative_path = file
            .strip_prefix(source_dir)
            .expect("files are under the source directory");
        let names = relative_path.with_extension("");
        let names = names.iter().map(|name| name.to_string_lossy().into_owned());
        let from: ModulePath = names
            .filter(|name| !["lib", "main", "mod"].contains(&name.as_str()))
            .collect();
        let text = read(&file);

        // `code_lines` yields one entry per line, which preserves line numbers.
        let code = code_lines(&text)
            .map(|(_, line)| line)
            .collect::<Vec<_>>()
            .join("\n");
        for captures in import_pattern.captures_iter(&code) {
            let tree = captures
                .get(1)
                .or(captures.get(2))
                .expect("one of the groups always matches");
            let location = format!(
                "{}:{}",
                relative_path.display(),
                code[..tree.start()].matches('\n').count() + 1
            );
            let is_top_level_use = captures.get(1).is_some() && !captures[0].starts_with(' ');
            for (path, name) in flatten_use_tree(tree.as_str()) {
                let to = resolve_path(&from, &path);

                // Skip imports from other crates. `resolve_path` treats every path as relative to
                // `from`, but a path is internal only if it starts with a child module, `crate` or
                // `super`.
                let starts_at_child = is_module(&to[..to.len().min(from.len() + 1)]);
                let starts_at_ancestor = ["crate", "super"].contains(&path[0]);
                if !starts_at_child && !starts_at_ancestor {
                    continue;
                }

                let alias = [&from[..], &[name.to_owned()]].concat();
                if is_top_level_use && !is_module(&alias) {
                    aliases.insert(alias, to.clone());
                }
                imports.push(Import {
                    from: from.clone(),
                    to,
                    location: location.clone(),
                });
            }
        }
    }

    // Follow re-exports to the definition by repeatedly expanding aliased prefixes, then trim the
    // path to its module.
    for Import { to, .. } in &mut imports {
        for depth in 0.. {
            assert!(
                depth < 20,
                "re-export loop for {to:?} in {}",
                source_dir.display()
            );
            let Some((length, target)) =
                (1..=to.len()).find_map(|length| Some((length, aliases.get(&to[..length])?)))
            else {
                break;
            };
            *to = [target, &to[length..]].concat();
        }
        while !is_module(to) {
            to.pop();
        }
    }
    imports
}

/// Expands a use tree such as `a::{b, c::{self, d as e}}` into paths and the names they're bound
/// to.
fn flatten_use_tree(tree: &str) -> Vec<(Vec<&str>, &str)> {
    let mut paths = Vec::new();
    let mut path = Vec::new();
    let mut prefix_lengths = vec![0];
    for part in tree.split_inclusive(['{', '}', ',']) {
        let text = part.trim_end_matches(['{', '}', ',']).trim();
        let (text, alias) = text
            .split_once(" as ")
            .map_or((text, None), |(text, alias)| (text, Some(alias)));
        path.extend(
            text.split("::")
                .filter(|name| !name.is_empty() && *name != "self"),
        );
        if part.ends_with('{') {
            prefix_lengths.push(path.len());
        } else if let Some(last) = path.last().filter(|_| !text.is_empty()) {
            paths.push((path.clone(), alias.unwrap_or(last)));
        }
        if part.ends_with('}') {
            prefix_lengths.pop();
        }
        path.truncate(prefix_lengths.last().copied().unwrap_or(0));
    }
    paths
}

fn resolve_path(module: &ModulePath, path: &[&str]) -> ModulePath {
    let mut absolute = module.clone();
    for name in path {
        match *name {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()),
            name => absolute.push(name.to_owned()),
        }
    }
    absolute
}
