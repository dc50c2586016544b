//! Enforces the direction of imports within each crate.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::sources::{code_lines, files_below, is_test, members, read, root};

#[test]
fn folders_do_not_import_each_other_in_a_circle() {
    let sources = members().into_iter().map(|member| {
        let directory = if member == "tests" { "support" } else { "src" };
        root().join(member).join(directory)
    });
    let circles: Vec<String> = sources
        .flat_map(|source| {
            circles(&source)
                .into_iter()
                .map(move |it| format!("{}:\n    {}", source.display(), it.join("\n    ")))
        })
        .collect();
    assert!(
        circles.is_empty(),
        "\nmove what both need to a module below both:\n{}",
        circles.join("\n")
    );
}

/// `imports` returns each import within a crate, with the importing module (`from`), the imported
/// one (`to`), and its file and line (`place`). A module is the list of the names in its path.
#[test]
fn handlers_do_not_use_each_other() {
    let imports = imports(&root().join("aggregator/api/src"));

    // A handler is a module directly below `v1` or `compat`, such as `v1::alerts`. This returns the
    // handler that a module belongs to.
    let handler = |module: &Module| {
        module
            .get(..2)
            .filter(|path| path[0] == "v1" || path[0] == "compat")
            .map(<[_]>::to_vec)
    };
    assert!(
        imports.iter().any(|import| handler(&import.from).is_some()),
        "found no handlers"
    );
    let is_between_handlers = |import: &&Import| {
        handler(&import.from)
            .zip(handler(&import.to))
            .is_some_and(|(from, to)| from != to)
    };
    let places: Vec<_> = imports
        .iter()
        .filter(is_between_handlers)
        .map(|import| &import.place)
        .collect();
    assert!(
        places.is_empty(),
        "move what several handlers need to `resources` or `server`: {places:?}"
    );
}

/// This tests `circles`, the check that finds circles of imports between modules, on a made-up
/// crate. A circle is reported as one line `FILE:LINE: A imports B` for each of its imports.
#[test]
fn planted_circles_are_reported_with_file_and_line() {
    let directory = tempfile::tempdir().expect("a temporary directory");

    // Writes a file of a small crate, and returns the imports that now form circles.
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().expect("files are in directories")).expect("a directory");
        fs::write(path, text).expect("a file");
        circles(directory.path()).concat()
    };

    // `log` imports `state`, which imports `wire`. That is no circle: comments and tests are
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

    // An import of `state` in `wire` closes a circle.
    assert_eq!(
        write("wire.rs", "\nuse crate::{state::apply, log::write};\n"),
        [
            "state/apply.rs:2: state imports wire",
            "wire.rs:2: wire imports state"
        ]
    );

    // Now `state` imports `Message`, which `lib.rs` re-exports from `wire`, and `wire` calls `log`.
    // With the import of `state` in `log`, that is a circle of three imports.
    write("state/apply.rs", "use crate::Message;\n");
    assert_eq!(
        write("wire.rs", "fn encode() { super::log::write() }\n").len(),
        3,
        "a re-export hides no import"
    );
    write("wire.rs", "");

    // Two nested folders form a circle too, even through different files: `store` imports `index`,
    // which imports `Line`, a re-export from `store`.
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

/// A path from the root of a crate.
type Module = Vec<String>;

#[derive(Debug)]
struct Import {
    from: Module,
    to: Module,
    /// File and line.
    place: String,
}

/// Maps each pair of sibling modules (importer, imported) to the file and line of the first import.
type Graph<'a> = BTreeMap<(&'a str, &'a str), &'a str>;

/// Returns the shortest circle between the children of each module. Files of one folder may import
/// each other, except at the root of a crate.
fn circles(source: &Path) -> Vec<Vec<String>> {
    let imports = imports(source);
    let mut graphs = BTreeMap::<&[String], Graph<'_>>::new();
    for Import { from, to, place } in &imports {
        let Some(depth) = from.iter().zip(to).position(|(from, to)| from != to) else {
            continue;
        };
        graphs
            .entry(&from[..depth])
            .or_default()
            .entry((&from[depth], &to[depth]))
            .or_insert(place);
    }
    let shortest = |(parent, graph): (&[String], Graph<'_>)| {
        let matters =
            |name: &str| parent.is_empty() || source.join(parent.join("/")).join(name).is_dir();
        let starts = graph.keys().filter(|(start, _)| matters(start));
        starts
            .filter_map(|(start, next)| circle(&graph, start, next))
            .min_by_key(Vec::len)
    };
    graphs.into_iter().filter_map(shortest).collect()
}

/// Returns the shortest circle that begins with this import, one line for each import.
fn circle<'a>(graph: &Graph<'a>, start: &'a str, next: &'a str) -> Option<Vec<String>> {
    let mut reached = BTreeMap::from([(next, start)]);
    let mut queue = VecDeque::from([next]);
    while let Some(module) = queue.pop_front().filter(|module| *module != start) {
        for (_, to) in graph.keys().filter(|(from, _)| *from == module) {
            if !reached.contains_key(to) {
                reached.insert(to, module);
                queue.push_back(to);
            }
        }
    }
    let mut lines = Vec::new();
    let mut to = start;
    while lines.is_empty() || to != start {
        let from = *reached.get(to)?;
        lines.insert(0, format!("{}: {from} imports {to}", graph[&(from, to)]));
        to = from;
    }
    Some(lines)
}

/// Returns the imports within a crate, tests excluded. What a module re-exports belongs to the
/// module that defines it.
fn imports(source: &Path) -> Vec<Import> {
    // The first group matches a `use`, and the second a path from `crate` or `super` in the code.
    let mention = Regex::new(r"(?m)^ *(?:pub\S* )?use ([^;]+);|\b((?:crate|super)(?:::\w+)+)")
        .expect("the pattern is valid");
    let is_module = |path: &[String]| {
        let path = source.join(path.join("/"));
        path.is_dir() || path.with_extension("rs").is_file()
    };

    // `aliases` maps each name that a module imports at its top level to the origin of the name.
    let mut imports = Vec::new();
    let mut aliases = BTreeMap::new();
    for file in files_below(source)
        .into_iter()
        .filter(|file| !is_test(file))
    {
        let shown = file
            .strip_prefix(source)
            .expect("files are below the source");
        let names = shown.with_extension("");
        let names = names.iter().map(|name| name.to_string_lossy().into_owned());
        let from: Module = names
            .filter(|name| !["lib", "main", "mod"].contains(&name.as_str()))
            .collect();
        let text = read(&file);

        // `code_lines` keeps one entry for each line, so the line numbers stay right.
        let code = code_lines(&text)
            .map(|(_, line)| line)
            .collect::<Vec<_>>()
            .join("\n");
        for found in mention.captures_iter(&code) {
            let tree = found
                .get(1)
                .or(found.get(2))
                .expect("one alternative has matched");
            let place = format!(
                "{}:{}",
                shown.display(),
                code[..tree.start()].matches('\n').count() + 1
            );
            let is_top_level_use = found.get(1).is_some() && !found[0].starts_with(' ');
            for (path, name) in flatten(tree.as_str()) {
                let to = absolute(&from, &path);

                // Skip imports from other crates. `to` treats every path as relative to `from`, so
                // the first name of a path within this crate is a child module, `crate` or `super`.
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
                    place: place.clone(),
                });
            }
        }
    }

    // Follow the re-exports to the definition: while a prefix of the path is an alias, replace the
    // prefix with its origin. Then shorten the path to its module.
    for Import { to, .. } in &mut imports {
        for depth in 0.. {
            assert!(
                depth < 20,
                "the re-exports of {to:?} in {} do not end",
                source.display()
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

/// Returns each path of `a::{b, c::{self, d as e}}` with the name that it gets.
fn flatten(tree: &str) -> Vec<(Vec<&str>, &str)> {
    let mut paths = Vec::new();
    let mut path = Vec::new();
    let mut prefixes = vec![0];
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
            prefixes.push(path.len());
        } else if let Some(last) = path.last().filter(|_| !text.is_empty()) {
            paths.push((path.clone(), alias.unwrap_or(last)));
        }
        if part.ends_with('}') {
            prefixes.pop();
        }
        path.truncate(prefixes.last().copied().unwrap_or(0));
    }
    paths
}

fn absolute(module: &Module, path: &[&str]) -> Module {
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
