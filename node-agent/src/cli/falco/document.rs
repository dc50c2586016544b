//! Reads `falco.yaml` and the files it includes, expands environment variables, and applies `-o`
//! options.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use serde_json::{Map, Value};

/// Maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// How an included file is merged into the configuration read so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MergeStrategy {
    /// Appends to lists, and replaces all other values.
    Append,
    /// Replaces all values.
    Override,
    /// Only adds new keys.
    AddOnly,
}

/// Reads the file and its `config_files`. Returns the merged tree and the paths in the order they
/// were read.
pub(super) fn read(path: &Path) -> anyhow::Result<(Value, Vec<PathBuf>)> {
    let mut tree = parse_file(path)?;
    let mut files = vec![path.to_owned()];
    for (path, strategy) in included_files(&tree)? {
        for file in expand_path(&path)? {
            merge(&mut tree, parse_file(&file)?, strategy);
            files.push(file);
        }
    }
    Ok((tree, files))
}

fn parse_file(path: &Path) -> anyhow::Result<Value> {
    let read_error = || format!("failed to read {}", path.display());
    if fs::metadata(path).with_context(read_error)?.len() > FILE_BYTES_MAX {
        bail!(
            "{}: file is larger than {FILE_BYTES_MAX} bytes",
            path.display()
        );
    }

    let text = fs::read_to_string(path).with_context(read_error)?;
    let mut tree = parse(&text).with_context(|| format!("failed to parse {}", path.display()))?;
    expand_variables(&mut tree, &|name| std::env::var(name).ok());
    match tree {
        Value::Null => Ok(Value::Object(Map::new())),
        Value::Object(_) => Ok(tree),
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            bail!("{}: expected a mapping", path.display())
        }
    }
}

fn parse(text: &str) -> anyhow::Result<Value> {
    let tree: Option<Value> =
        serde_saphyr::from_str(text).map_err(|error| anyhow!("{}", error.without_snippet()))?;
    Ok(tree.unwrap_or(Value::Null))
}

/// Parses, in place, each plugin `init_config` that is a string containing a YAML or JSON mapping.
pub(super) fn parse_init_configs(tree: &mut Value) {
    let plugins = tree
        .get_mut("plugins")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten();
    for config in plugins.filter_map(|plugin| plugin.get_mut("init_config")) {
        if let Some(text) = config.as_str()
            && let Ok(parsed) = parse(text)
            && parsed.is_object()
        {
            *config = parsed;
        }
    }
}

/// Returns the entries of `config_files`.
fn included_files(tree: &Value) -> anyhow::Result<Vec<(PathBuf, MergeStrategy)>> {
    let entries = tree.get("config_files").and_then(Value::as_array);
    entries.into_iter().flatten().map(parse_include).collect()
}

/// Reads an entry of `config_files`: a path, or a mapping with `path` and `strategy`.
fn parse_include(entry: &Value) -> anyhow::Result<(PathBuf, MergeStrategy)> {
    let path = entry.as_str().or_else(|| entry.get("path")?.as_str());
    let path =
        path.ok_or_else(|| anyhow!("config_files: expected a path or {{path, strategy}}"))?;
    let strategy = match entry.get("strategy").and_then(Value::as_str) {
        None | Some("append") => MergeStrategy::Append,
        Some("override") => MergeStrategy::Override,
        Some("add-only") => MergeStrategy::AddOnly,
        Some(other) => {
            bail!("config_files: unknown strategy `{other}`: expected append, override or add-only")
        }
    };
    Ok((PathBuf::from(path), strategy))
}

/// Expands a directory to its YAML files in alphabetical order. A file expands to itself, and a
/// missing path to nothing.
fn expand_path(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(if path.exists() {
            vec![path.to_owned()]
        } else {
            Vec::new()
        });
    }

    let read_error = || format!("failed to read {}", path.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(path).with_context(read_error)? {
        let path = entry.with_context(read_error)?.path();
        let is_yaml = path
            .extension()
            .is_some_and(|extension| extension == "yaml" || extension == "yml");
        if path.is_file() && is_yaml {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn merge(tree: &mut Value, other: Value, strategy: MergeStrategy) {
    let (Value::Object(tree), Value::Object(other)) = (tree, other) else {
        return;
    };
    for (key, value) in other {
        match (strategy, tree.get_mut(&key), value) {
            // Only the main file can include other files.
            _ if key == "config_files" => {}
            (MergeStrategy::AddOnly, Some(_), _) => {}
            (MergeStrategy::Append, Some(Value::Array(items)), Value::Array(new_items)) => {
                items.extend(new_items)
            }
            (_, _, value) => drop(tree.insert(key, value)),
        }
    }
}

/// In every string, replaces `${NAME}` with the variable's value and `$${NAME}` with `${NAME}`.
fn expand_variables(value: &mut Value, lookup: &impl Fn(&str) -> Option<String>) {
    match value {
        Value::String(text) => {
            if text.contains("${") {
                *text = expand_string(text, lookup);
            }
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| expand_variables(item, lookup)),
        Value::Object(entries) => entries
            .values_mut()
            .for_each(|entry| expand_variables(entry, lookup)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn expand_string(text: &str, lookup: &impl Fn(&str) -> Option<String>) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some((before, reference)) = rest.split_once("${")
        && let Some((name, after)) = reference.split_once('}')
    {
        match before.strip_suffix('$') {
            // `$${NAME}` is an escape for a literal `${NAME}`.
            Some(before) => result.extend([before, "${", name, "}"]),
            None => result.extend([before, &lookup(name).unwrap_or_default()]),
        }
        rest = after;
    }
    result + rest
}

/// One step in the key path of a `-o` option.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Key(String),
    Index(usize),
    /// `[]`: appends an item.
    Append,
}

/// Applies a `-o` option, such as `key.sub[0].other=value`.
pub(super) fn apply_option(tree: &mut Value, option: &str) -> anyhow::Result<()> {
    let syntax_error = || {
        format!(
            "Error parsing config option \"{option}\". Must be of the form key=val or key.subkey=val"
        )
    };
    let (path, text) = option.split_once('=').with_context(syntax_error)?;
    let steps = parse_steps(path).with_context(syntax_error)?;

    let value = if text.starts_with(['{', '[']) {
        parse(text).with_context(|| format!("failed to parse the value of {path}"))?
    } else {
        Value::String(text.to_owned())
    };
    set(tree, &steps, value);
    Ok(())
}

/// Splits a key path such as `a.b[0].c` into its steps. A backslash escapes the next character.
/// Returns `None` if the path is malformed.
fn parse_steps(path: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    let mut key = String::new();
    let mut characters = path.chars();

    while let Some(character) = characters.next() {
        match character {
            '\\' => key.push(characters.next()?),
            '.' => finish_key(&mut key, &mut steps),
            '[' => {
                finish_key(&mut key, &mut steps);
                let index: String = characters
                    .by_ref()
                    .take_while(|character| *character != ']')
                    .collect();
                steps.push(if index.is_empty() {
                    Step::Append
                } else {
                    Step::Index(index.trim().parse().ok()?)
                });
            }
            other => key.push(other),
        }
    }

    finish_key(&mut key, &mut steps);
    matches!(steps.first(), Some(Step::Key(_))).then_some(steps)
}

fn finish_key(key: &mut String, steps: &mut Vec<Step>) {
    if !key.is_empty() {
        steps.push(Step::Key(std::mem::take(key)));
    }
}

/// Sets the value at the given path. Creates intermediate mappings and lists, overwriting any value
/// of a different type.
fn set(target: &mut Value, steps: &[Step], value: Value) {
    let Some((step, rest)) = steps.split_first() else {
        *target = value;
        return;
    };

    match step {
        Step::Key(key) => {
            if !target.is_object() {
                *target = Value::Object(Map::new());
            }
            let entries = target.as_object_mut().expect("target should be an object");
            let entry = entries.entry(key.clone()).or_insert(Value::Null);
            set(entry, rest, value);
        }
        Step::Index(_) | Step::Append => {
            if !target.is_array() {
                *target = Value::Array(Vec::new());
            }
            let items = target.as_array_mut().expect("target should be an array");
            match step {
                Step::Index(index) if *index < items.len() => set(&mut items[*index], rest, value),
                // An out-of-range index appends a single item, so that a large index can't create a
                // huge list.
                Step::Index(_) | Step::Append | Step::Key(_) => {
                    items.push(Value::Null);
                    let item = items.last_mut().expect("an item was just added");
                    set(item, rest, value);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(options: &[&str], expected: &str) {
        let mut tree =
            parse("a: {b: [1, 2]}\nappend_output: [{suggested_output: true}]\n").unwrap();
        options
            .iter()
            .for_each(|option| apply_option(&mut tree, option).unwrap());
        assert_eq!(tree.to_string(), expected);
    }

    #[test]
    fn options_set_nested_keys() {
        let rest = r#""append_output":[{"suggested_output":true}]"#;

        // An index replaces an item, and `[]` appends an item.
        check(&["a.b[0]=x"], &format!(r#"{{"a":{{"b":["x",2]}},{rest}}}"#));
        check(
            &["a.b[]=x"],
            &format!(r#"{{"a":{{"b":[1,2,"x"]}},{rest}}}"#),
        );

        // A backslash escapes a dot in a key.
        check(
            &["a.c\\.d=x"],
            &format!(r#"{{"a":{{"b":[1,2],"c.d":"x"}},{rest}}}"#),
        );

        // Missing lists and mappings are created.
        check(
            &["rules[].disable.rule=*", "rules[].enable.tag=x"],
            &format!(
                r#"{{"a":{{"b":[1,2]}},{rest},"rules":[{{"disable":{{"rule":"*"}}}},{{"enable":{{"tag":"x"}}}}]}}"#
            ),
        );

        // A value can be JSON.
        check(
            &[r#"append_output[]={"match": {"source": "syscall"}, "extra_output": "x=y"}"#],
            r#"{"a":{"b":[1,2]},"append_output":[{"suggested_output":true},{"match":{"source":"syscall"},"extra_output":"x=y"}]}"#,
        );

        // Setting a key on a list replaces the list with a mapping.
        check(
            &["append_output.suggested_output=false"],
            r#"{"a":{"b":[1,2]},"append_output":{"suggested_output":"false"}}"#,
        );

        // An option must contain `=` and start with a key.
        assert!(apply_option(&mut Value::Null, "no value").is_err());
        assert!(apply_option(&mut Value::Null, "[0]=x").is_err());
    }

    #[test]
    fn variables_are_expanded() {
        let lookup = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        let cases = [
            ("${HOME}/x", "/root/x"),
            ("a${NONE}b", "ab"),
            ("$${HOME}", "${HOME}"),
            ("${HOME", "${HOME"),
            ("$HOME", "$HOME"),
        ];
        for (text, expected) in cases {
            assert_eq!(expand_string(text, &lookup), expected, "{text}");
        }
    }

    #[test]
    fn included_files_follow_merge_strategy() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for (strategy, expected) in [
            ("append", r#""list":[1,2],"text":"new","more":true"#),
            ("override", r#""list":[2],"text":"new","more":true"#),
            ("add-only", r#""list":[1],"text":"old","more":true"#),
        ] {
            let included = path("more.yaml");
            let main_config = format!(
                "config_files: [{{path: {}, strategy: {strategy}}}]\nlist: [1]\ntext: old\n",
                included.display()
            );
            fs::write(path("falco.yaml"), main_config).unwrap();
            fs::write(&included, "list: [2]\ntext: new\nmore: true\n").unwrap();
            let (tree, files) = read(&path("falco.yaml")).unwrap();
            assert!(
                tree.to_string().ends_with(&format!("{expected}}}")),
                "{strategy}: {tree}"
            );
            assert_eq!(files.len(), 2);
        }
    }
}
