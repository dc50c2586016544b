//! Reads `falco.yaml` with its additional files, expands variables, and applies `-o` options.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use serde_json::{Map, Value};

/// Largest configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// How a file changes keys of earlier files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Strategy {
    /// Appends to lists, and replaces all other values.
    Append,
    /// Replaces all values.
    Override,
    /// Only adds new keys.
    AddOnly,
}

/// Reads the file and its `config_files`. Returns the merged tree and the files in the order of
/// reading.
pub(super) fn read(path: &Path) -> anyhow::Result<(Value, Vec<PathBuf>)> {
    let mut tree = parse_file(path)?;
    let mut files = vec![path.to_owned()];
    for (path, strategy) in additional_files(&tree)? {
        for file in expand(&path)? {
            merge(&mut tree, parse_file(&file)?, strategy);
            files.push(file);
        }
    }
    Ok((tree, files))
}

fn parse_file(path: &Path) -> anyhow::Result<Value> {
    let failed = || format!("failed to read {}", path.display());
    if fs::metadata(path).with_context(failed)?.len() > FILE_BYTES_MAX {
        bail!(
            "{}: file is larger than {FILE_BYTES_MAX} bytes",
            path.display()
        );
    }

    let text = fs::read_to_string(path).with_context(failed)?;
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

/// Parses the `init_config` of each plugin that has it as a text with a YAML or JSON mapping, and
/// replaces the text with that mapping.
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
fn additional_files(tree: &Value) -> anyhow::Result<Vec<(PathBuf, Strategy)>> {
    let entries = tree.get("config_files").and_then(Value::as_array);
    entries.into_iter().flatten().map(additional_file).collect()
}

/// Reads an entry of `config_files`: a path, or a mapping with `path` and `strategy`.
fn additional_file(entry: &Value) -> anyhow::Result<(PathBuf, Strategy)> {
    let path = entry.as_str().or_else(|| entry.get("path")?.as_str());
    let path =
        path.ok_or_else(|| anyhow!("config_files: expected a path or {{path, strategy}}"))?;
    let strategy = match entry.get("strategy").and_then(Value::as_str) {
        None | Some("append") => Strategy::Append,
        Some("override") => Strategy::Override,
        Some("add-only") => Strategy::AddOnly,
        Some(other) => {
            bail!("config_files: unknown strategy `{other}`: expected append, override or add-only")
        }
    };
    Ok((PathBuf::from(path), strategy))
}

/// Returns the YAML files of a directory in alphabetical order, the path itself if it is a file, or
/// nothing if it does not exist.
fn expand(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(if path.exists() {
            vec![path.to_owned()]
        } else {
            Vec::new()
        });
    }

    let failed = || format!("failed to read {}", path.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(path).with_context(failed)? {
        let path = entry.with_context(failed)?.path();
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

fn merge(tree: &mut Value, other: Value, strategy: Strategy) {
    let (Value::Object(tree), Value::Object(other)) = (tree, other) else {
        return;
    };
    for (key, value) in other {
        match (strategy, tree.get_mut(&key), value) {
            // Only the first file can name additional ones.
            _ if key == "config_files" => {}
            (Strategy::AddOnly, Some(_), _) => {}
            (Strategy::Append, Some(Value::Array(items)), Value::Array(more)) => items.extend(more),
            (_, _, value) => drop(tree.insert(key, value)),
        }
    }
}

/// Replaces `${NAME}` in all texts with the value of the variable, and `$${NAME}` with `${NAME}`.
fn expand_variables(value: &mut Value, variable: &impl Fn(&str) -> Option<String>) {
    match value {
        Value::String(text) => {
            if text.contains("${") {
                *text = expanded(text, variable);
            }
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| expand_variables(item, variable)),
        Value::Object(entries) => entries
            .values_mut()
            .for_each(|entry| expand_variables(entry, variable)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn expanded(text: &str, variable: &impl Fn(&str) -> Option<String>) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some(start) = rest.find("${") {
        let Some(length) = rest[start..].find('}') else {
            break;
        };
        let token = &rest[start..=start + length];
        match rest[..start].strip_suffix('$') {
            // `$${NAME}` is an escape for the text `${NAME}`.
            Some(before) => result.extend([before, token]),
            None => {
                result.push_str(&rest[..start]);
                result.push_str(&variable(&token[2..token.len() - 1]).unwrap_or_default());
            }
        }
        rest = &rest[start + length + 1..];
    }
    result + rest
}

/// A component of the key in `-o`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Key(String),
    Index(usize),
    /// `[]`: appends an item.
    Next,
}

/// Applies one `-o key.sub[0].other=value`.
pub(super) fn assign(tree: &mut Value, option: &str) -> anyhow::Result<()> {
    let wrong = || {
        format!(
            "Error parsing config option \"{option}\". Must be of the form key=val or key.subkey=val"
        )
    };
    let (path, text) = option.split_once('=').with_context(wrong)?;
    let steps = steps(path).with_context(wrong)?;

    let value = if text.starts_with(['{', '[']) {
        parse(text).with_context(|| format!("failed to parse the value of {path}"))?
    } else {
        Value::String(text.to_owned())
    };
    set(tree, &steps, value);
    Ok(())
}

/// Splits a key such as `a.b[0].c` into its steps. A backslash escapes the next character. Returns
/// `None` if the key is malformed.
fn steps(path: &str) -> Option<Vec<Step>> {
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
                    Step::Next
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

/// Sets the value at the end of the steps. Creates the mappings and lists on the way, in place of
/// any other value that is there.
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
            let entries = target.as_object_mut().expect("the value was just created");
            let entry = entries.entry(key.clone()).or_insert(Value::Null);
            set(entry, rest, value);
        }
        Step::Index(_) | Step::Next => {
            if !target.is_array() {
                *target = Value::Array(Vec::new());
            }
            let items = target.as_array_mut().expect("the value was just created");
            match step {
                Step::Index(index) if *index < items.len() => set(&mut items[*index], rest, value),
                // An index after the end appends one item, so that a large index does not create a
                // huge list.
                Step::Index(_) | Step::Next | Step::Key(_) => {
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
            .for_each(|option| assign(&mut tree, option).unwrap());
        assert_eq!(tree.to_string(), expected);
    }

    #[test]
    fn options_set_all_kinds_of_keys() {
        // `check` applies the options to a fixed document, and compares the result as JSON. The
        // document has `a: {b: [1, 2]}` and the `append_output` shown in `rest`.
        let rest = r#""append_output":[{"suggested_output":true}]"#;

        // An index replaces an item, and `[]` appends an item.
        check(&["a.b[0]=x"], &format!(r#"{{"a":{{"b":["x",2]}},{rest}}}"#));
        check(
            &["a.b[]=x"],
            &format!(r#"{{"a":{{"b":[1,2,"x"]}},{rest}}}"#),
        );

        // A backslash makes a dot a part of the key.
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

        // A key below a list replaces the list with a mapping.
        check(
            &["append_output.suggested_output=false"],
            r#"{"a":{"b":[1,2]},"append_output":{"suggested_output":"false"}}"#,
        );

        // An option needs a `=`, and must begin with a key.
        assert!(assign(&mut Value::Null, "no value").is_err());
        assert!(assign(&mut Value::Null, "[0]=x").is_err());
    }

    #[test]
    fn variables_are_expanded() {
        let variable = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        let cases = [
            ("${HOME}/x", "/root/x"),
            ("a${NONE}b", "ab"),
            ("$${HOME}", "${HOME}"),
            ("${HOME", "${HOME"),
            ("$HOME", "$HOME"),
        ];
        for (text, expected) in cases {
            assert_eq!(expanded(text, &variable), expected, "{text}");
        }
    }

    #[test]
    fn additional_files_are_merged_by_their_strategy() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for (strategy, expected) in [
            ("append", r#""list":[1,2],"text":"new","more":true"#),
            ("override", r#""list":[2],"text":"new","more":true"#),
            ("add-only", r#""list":[1],"text":"old","more":true"#),
        ] {
            let more = path("more.yaml");
            let first = format!(
                "config_files: [{{path: {}, strategy: {strategy}}}]\nlist: [1]\ntext: old\n",
                more.display()
            );
            fs::write(path("falco.yaml"), first).unwrap();
            fs::write(&more, "list: [2]\ntext: new\nmore: true\n").unwrap();
            let (tree, files) = read(&path("falco.yaml")).unwrap();
            assert!(
                tree.to_string().ends_with(&format!("{expected}}}")),
                "{strategy}: {tree}"
            );
            assert_eq!(files.len(), 2);
        }
    }
}
