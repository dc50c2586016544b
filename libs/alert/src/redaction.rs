//! Masks passwords and tokens in alerts, before the alerts are written or sent.
//!
//! An intruder chooses the texts of alerts, and would like to hide a command by making it look like
//! a secret. So a masked value is at most one word: it ends at white space, at a quote and at each
//! separator of the shell. For the same reason, a secret is masked only where its context shows that
//! it is one, and not wherever else the same text occurs.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

use crate::{Alert, FieldValue, Text};

/// What takes the place of a secret.
pub const MASK: &str = "***";

// Any sender of the HTTP input chooses the texts of an alert. These limits keep the work linear.
/// The number of fields with a secret whose text is searched in the output.
const OUTPUT_SEARCHES_MAX: usize = 64;
/// How often the text of one field is looked for in the output.
const REPETITIONS_MAX: usize = 8;
/// The limit for the bytes that are examined before a secret. It also limits the length of a
/// program's path that is put before a list of arguments to find secrets in them.
const LOOK_BACK_BYTES: usize = 256;

/// The characters of a value: all but white space, quotes and the separators of the shell.
const VALUE: &str = r#"[^\s'"`;&|<>()]"#;

/// The names of options, variables and headers that have a secret as their value. The name must end
/// with a word such as `password` or `token`, so that `--password-file` and
/// `PasswordAuthentication` do not match.
const NAME: &str = r"(?i:[\w.-]*(?:pass(?:word|wd|phrase)|secret|token|[_.-]pass|(?:db|store)pass|_pwd|(?:[_.-]|api|access|secret)key(?:_base)?))";

/// Any further arguments. A command line has lost its quotes, so a `&` or `;` can be part of one.
const ARGUMENTS: &str = r"(?: (?:[^\n ]| [^\n&|])*?)?";

/// The forms of secrets. The only group of each pattern is the secret. `{value}`, `{name}` and
/// `{arguments}` stand for the constants above.
const FORMS: &[&str] = &[
    // Variables, options, parameters of URLs, members of JSON objects, and headers.
    r#"(?:{name}|\b(?i:pass|key|session|sessionid)|\b[Pp]wd)=\\?['"]?({value}+)"#,
    r#"(?:^|\s)-{name} +['"]?([{value}&&[^-]]{value}*)"#,
    r#"{name}\\?['"]: ?\\?['"]({value}+)"#,
    r"(?i:\b(?:x-[\w-]*(?:key|token|secret)|[a-z]+-token|api-?key|cookie)): ?({value}+)",
    r"(?i:\bauthorization: ?(?:(?:apikey|basic|bearer|negotiate|token) +)?)({value}+)",
    // The password of a URL. It extends to the last `@` before the path.
    r"://[^\s/:]*:([{value}&&[^/]]+)@",
    // Programs whose options do not say that they have a secret.
    r#"\bcurl{arguments} (?:-[a-zA-Z]*[uU] ?|--(?:proxy-)?user[ =])['"]?[^\s:]*:({value}+)"#,
    r#"\b(?:mysql[a-z]*|mariadb[a-z-]*|7z[ar]?){arguments} -p['"]?({value}+)"#,
    r#"\bsshpass (?:-v )?-p ?['"]?({value}+)"#,
    r#"\b(?:useradd|usermod|mongo[a-z]*|(?:docker|podman|helm registry) login){arguments} -p ['"]?({value}+)"#,
    r#"\b(?:redis|valkey)-cli{arguments} -a ['"]?({value}+)"#,
    r#"\bldap[a-z]+{arguments} -w ?['"]?({value}+)"#,
    r#"\b(?:zip|unzip|sqlcmd){arguments} -P ['"]?({value}+)"#,
    r#"\b(?:smb|rpc)client{arguments} (?:-U ?|--user=)['"]?[^\s%]*%({value}+)"#,
    r"\baws configure set {name} ({value}+)",
    r#" -pass(?:in|out)? ['"]?pass:({value}+)"#,
    r#"\becho ['"]?[^\s:]+:({value}+)['"]? *\| *(?:sudo )?chpasswd"#,
    r#"\becho ['"]?({value}+)['"]? *\| *sudo (?:-k )?-S"#,
    r"(?i:\b(?:identified by|password) )'({value}+)",
    // Tokens of GitHub, GitLab, Slack, Vault, npm, Stripe, OpenAI and Google, and JSON Web Tokens.
    r"\b((?:gh[oprsu]_|github_pat_|glpat-|xox[abeprs]-|hv[bs]\.|npm_|[rs]k_live_|sk-|AIza)[A-Za-z0-9][\w-]{19,})",
    r"\b(eyJ[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]+)",
    r"hooks\.slack\.com/services/([\w/]+)",
];

/// The built-in patterns are compiled for the first alert, so that an idle agent does not pay for them.
static BUILT_IN: LazyLock<BuiltIn> = LazyLock::new(BuiltIn::compile);

struct BuiltIn {
    /// Matches if any form does. Most texts have no secret, and need only this search.
    any: Regex,
    forms: Vec<Regex>,
    /// Matches a whole text that is a [`NAME`].
    name: Regex,
}

impl BuiltIn {
    fn compile() -> Self {
        let expand = |form: &&str| {
            form.replace("{value}", VALUE)
                .replace("{name}", NAME)
                .replace("{arguments}", ARGUMENTS)
        };
        let compile = |pattern: &String| {
            let regex = RegexBuilder::new(pattern).unicode(false).build();
            regex.expect("the built-in patterns are valid")
        };

        let patterns = Vec::from_iter(FORMS.iter().map(expand));
        Self {
            any: compile(&patterns.join("|")),
            forms: patterns.iter().map(compile).collect(),
            name: compile(&format!("^{NAME}$")),
        }
    }
}

/// A regular expression of an operator for further secrets. Its groups are masked, or the whole match
/// if it has no group.
#[derive(Debug, Clone)]
pub struct SecretPattern(regex::Regex);

impl SecretPattern {
    /// # Errors
    /// If the text is no regular expression.
    pub fn new(pattern: &str) -> Result<Self, regex::Error> {
        regex::Regex::new(pattern).map(Self)
    }

    fn find_in(&self, text: &str, secrets: &mut Vec<Range<usize>>) {
        let has_groups = self.0.captures_len() > 1;
        for found in self.0.captures_iter(text) {
            let parts = found.iter().skip(usize::from(has_groups)).flatten();
            secrets.extend(parts.map(|part| part.range()));
        }
    }
}

impl PartialEq for SecretPattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

/// Masks the well-known forms of secrets, and those of further patterns.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Redactor {
    pub patterns: Vec<SecretPattern>,
}

impl Redactor {
    /// Masks the secrets in the output, the fields and the command lines of an alert.
    pub fn redact(&self, alert: &mut Alert) {
        // An output format such as `secret=%ka.target.name` gives a text that looks like a secret.
        // But `secret` is only the label of a field there, so the value is not masked for it.
        let output = &*alert.output;
        let mut in_output = self.find(output);
        if !in_output.is_empty() {
            let texts = texts_of(&alert.fields);
            in_output.retain(|secret| !is_labelled_field(output, secret, &texts));
        }

        // Some secrets are recognised only by the name of their field or by the program, and the
        // output may show neither. So a secret in a field is also masked where the output repeats
        // the text of that field.
        let programs = programs_of(alert);
        let mut searches = 0..OUTPUT_SEARCHES_MAX;
        for (name, value) in &mut alert.fields {
            visit_texts(value, &mut |text| {
                let secrets = self.find_in_field(name, text, &programs);
                if !secrets.is_empty() && searches.next().is_some() {
                    for (start, _) in output.match_indices(&**text).take(REPETITIONS_MAX) {
                        let moved = secrets.iter().map(|it| start + it.start..start + it.end);
                        in_output.extend(moved);
                    }
                }
                if let Some(masked) = replace(text, secrets) {
                    *text = masked.into();
                }
            });
        }
        if let Some(masked) = replace(output, in_output) {
            alert.output = masked.into();
        }

        for process in &mut alert.processes {
            if let Some(masked) = self.mask(&process.command_line) {
                process.command_line = masked.into();
            }
        }
    }

    /// Returns the text with its secrets masked, or `None` if it has none.
    pub fn mask(&self, text: &str) -> Option<String> {
        replace(text, self.find(text))
    }

    /// Like [`Self::find`], for the text of a field in an alert about one of these programs.
    fn find_in_field(&self, name: &str, text: &str, programs: &[Text]) -> Vec<Range<usize>> {
        let mut secrets = self.find(text);
        if !text.is_empty() && is_name_of_a_secret(name) {
            secrets.push(0..text.len());
        }

        // Whether `-pX` is a password depends on the program, which a list of arguments lacks.
        for program in programs.iter().filter(|_| name.ends_with("args")) {
            let start = program.len() + " ".len();
            let found = self.find(&format!("{program} {text}"));
            let in_text = found.into_iter().filter(|secret| secret.start >= start);
            secrets.extend(in_text.map(|secret| secret.start - start..secret.end - start));
        }
        secrets
    }

    /// Returns the places of the secrets in a text, in any order. They can overlap.
    fn find(&self, text: &str) -> Vec<Range<usize>> {
        let mut secrets = Vec::new();
        let bytes = text.as_bytes();
        if BUILT_IN.any.is_match(bytes) {
            let matches = BUILT_IN.forms.iter().flat_map(|it| it.captures_iter(bytes));
            let values = matches.filter_map(|found| Some(found.get(1)?.range()));
            let values = values.filter(|value| !is_path_of_key(text, value));
            secrets.extend(values.map(|value| without_expansion(text, value)));
        }

        for pattern in &self.patterns {
            pattern.find_in(text, &mut secrets);
        }
        secrets
    }
}

/// Returns the names of the programs that an alert is about, if one of its fields lists arguments.
fn programs_of(alert: &Alert) -> Vec<Text> {
    if !alert.fields.iter().any(|(name, _)| name.ends_with("args")) {
        return Vec::new();
    }

    let fields = ["proc.name", "proc.exe", "proc.exepath"].map(|name| alert.field(name));
    let in_fields = fields.into_iter().flatten().map(ToString::to_string);
    let of_processes = alert.processes.iter().map(|it| it.exe_path.clone());
    let programs = in_fields.map(Text::from).chain(of_processes);
    programs.filter(|it| it.len() <= LOOK_BACK_BYTES).collect()
}

fn visit_texts(value: &mut FieldValue, visit: &mut impl FnMut(&mut Text)) {
    if let FieldValue::Text(text) = value {
        visit(text);
    } else if let FieldValue::List(items) = value {
        items.iter_mut().for_each(|item| visit_texts(item, visit));
    }
}

/// Returns whether a value is the file of an option such as `--key`, which an analyst needs to see.
fn is_path_of_key(text: &str, value: &Range<usize>) -> bool {
    let option = text[..value.start].trim_end_matches([' ', '=', '\'', '"']);
    let is_path = ["/", "./", "../", "~/"]
        .iter()
        .any(|start| text[value.clone()].starts_with(start));
    option.ends_with("-key") && is_path
}

/// Shortens the range of a secret so that it ends before `${`, `$IFS`, or a comma inside braces.
/// The shell can expand these to further words, which could be a command that must stay visible.
fn without_expansion(text: &str, secret: Range<usize>) -> Range<usize> {
    let value = &text[secret.clone()];
    let word_before = text[..secret.start].bytes().rev().take(LOOK_BACK_BYTES);
    let is_in_braces = word_before
        .take_while(|byte| !b" '\"".contains(byte))
        .any(|byte| byte == b'{');

    let comma = value.find(',').filter(|_| is_in_braces);
    let ends = [value.find("${"), value.find("$IFS"), comma];
    let length = ends.into_iter().flatten().min().unwrap_or(value.len());
    secret.start..secret.start + length
}

/// Returns whether the name of a field says that its whole value is a secret, as with
/// `proc.env[DB_PASSWORD]` or `api_key`. A name with a dot does not count, because it is a field of
/// the rule language, such as `proc.key`.
fn is_name_of_a_secret(field: &str) -> bool {
    let argument = field.strip_suffix(']').and_then(|it| it.rsplit_once('['));
    let name = argument.map_or(field, |(_, argument)| argument);
    !name.contains('.') && BUILT_IN.name.is_match(name.as_bytes())
}

fn texts_of(fields: &[(Text, FieldValue)]) -> HashSet<&str> {
    let texts = fields.iter().filter_map(|(_, value)| {
        let FieldValue::Text(text) = value else {
            return None;
        };
        Some(&**text)
    });
    texts.collect()
}

/// Returns whether a value in an output is the whole text of a field, after a label and `=`.
fn is_labelled_field(output: &str, value: &Range<usize>, field_texts: &HashSet<&str>) -> bool {
    let Some(before) = output[..value.start].strip_suffix('=') else {
        return false;
    };

    // The end of a command line, such as `--user deploy --password=deploy`, is no label.
    let label = before.bytes().rev().take(LOOK_BACK_BYTES);
    let is_label = label
        .take_while(|byte| !b" (".contains(byte))
        .all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    is_label && field_texts.contains(&output[value.clone()])
}

/// Replaces these parts of a text by [`MASK`]. Returns `None` if there are none.
fn replace(text: &str, mut secrets: Vec<Range<usize>>) -> Option<String> {
    secrets.retain(|secret| !secret.is_empty());
    if secrets.is_empty() {
        return None;
    }
    secrets.sort_by_key(|secret| secret.start);

    let mut masked = String::with_capacity(text.len());
    let mut copied = 0;
    for secret in secrets {
        if secret.start >= copied {
            masked.push_str(&text[copied..secret.start]);
            masked.push_str(MASK);
        }
        copied = copied.max(secret.end);
    }
    masked.push_str(&text[copied..]);
    Some(masked)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Priority, ProcessSummary, Timestamp};

    fn masked(text: &str) -> String {
        let masked = Redactor::default().mask(text);
        masked.unwrap_or_else(|| text.to_owned())
    }

    #[test]
    fn secret_is_masked_and_nothing_else() {
        // `@@` stands for the secret.
        for form in [
            "curl -s -u deploy:@@ https://example.org/",
            "curl -su 'deploy:@@' https://example.org/",
            "curl --user=deploy:@@",
            "curl -H Authorization: Bearer @@ -o x",
            "curl -H 'X-Api-Key: @@' -H 'PRIVATE-TOKEN: @@'",
            "curl https://example.org/?user=a&access_token=@@&page=2",
            r#"curl -d {"user":"a","password":"@@"} example.org"#,
            "git clone https://deploy:@@@example.org/a@b",
            "redis-cli -u redis://:@@@db/0",
            "mysql -h db -uroot -p@@ shop",
            "curl https://example.org/?a=1&b=2 -u deploy:@@",
            "mysql -e select 1; -p@@",
            "psql postgres://shop@example.org:@@@db/shop",
            "app Server=db;Pwd=@@;Port=1",
            "aws configure set aws_secret_access_key @@",
            "mysqldump --password=@@ shop",
            "app --db-password @@ --port 80",
            "app --api-key @@",
            "env PGPASSWORD=@@ MYSQL_PWD=@@ AWS_SECRET_ACCESS_KEY=@@ DB_PASS=@@ psql",
            "java -Dspring.datasource.password=@@ -jar shop.jar",
            "sh -c TOKEN=\"@@\" ./deploy",
            "sshpass -p @@ ssh -p 22 host",
            "docker login -u ci -p @@ registry.example.org",
            "redis-cli -h db -a @@ ping",
            "ldapsearch -x -D admin -w @@ -b dc=example",
            "smbclient //files/share -U ann%@@",
            "openssl enc -aes256 -pass pass:@@ -in a",
            "keytool -list -storepass @@",
            "sh -c echo ann:@@ | chpasswd",
            "sh -c echo '@@' | sudo -S id",
            "psql -c ALTER USER shop WITH PASSWORD '@@'",
        ] {
            for secret in ["hunter2", "p4$$w0rd!#%^*_+=ä", "a@b"] {
                let text = form.replace("@@", secret);
                assert_eq!(masked(&text), form.replace("@@", MASK));
            }
        }
    }

    #[test]
    fn token_is_recognised_by_its_form() {
        let random = "a1".repeat(18);
        for token in [
            format!("ghp_{random}"),
            format!("xoxb-{random}"),
            format!("eyJ{random}.eyJ{random}.{random}"),
        ] {
            assert_eq!(masked(&format!("deploy {token} now")), "deploy *** now");
        }
    }

    #[test]
    fn ordinary_arguments_stay() {
        for text in [
            "cat /etc/passwd /etc/shadow",
            "passwd ann",
            "ssh -o PasswordAuthentication=no -o StrictHostKeyChecking=no -p 22 host",
            "docker run -u 1000:1000 -p 80:80 -v /etc/passwd:/etc/passwd nginx",
            "docker login --password-stdin registry.example.org",
            "mysql -p -h db",
            "curl example.org && docker run -u 1000:1000 nginx",
            "mysql --password --host db",
            "curl --key /etc/ssl/private/a.key --token-file=/run/token http://db:80/a@b",
            "kubectl get secret admin",
            "env PWD=/root MONKEY=1 make",
        ] {
            assert_eq!(masked(text), text);
        }
    }

    #[test]
    fn command_cannot_hide_behind_an_option() {
        for rest in [
            ";/tmp/x",
            "&&/tmp/x",
            "|/tmp/x",
            " /tmp/x",
            "\n/tmp/x",
            "$(/tmp/x)",
            "`/tmp/x`",
            "<(/tmp/x)",
            "' /tmp/x '",
            ">/tmp/x",
            "${IFS}/tmp/x",
            "$IFS/tmp/x",
        ] {
            for start in ["true --password=a", "true --token=", "curl -u a:", "x://a:"] {
                let text = masked(&format!("sh -c {start}{rest} @"));
                assert!(text.contains("/tmp/x"), "{text}");
            }
        }
        assert_eq!(masked("{env,key=1,/tmp/x}"), "{env,key=***,/tmp/x}");
    }

    #[test]
    fn pattern_of_an_operator_masks_its_groups_or_its_match() {
        let patterns =
            ["pin (\\d+)", "ACME-[0-9]+", "z*"].map(|it| SecretPattern::new(it).unwrap());
        let redactor = Redactor {
            patterns: patterns.into(),
        };

        let text = redactor.mask("pay pin 1234 ACME-77 token=a");
        assert_eq!(text.unwrap(), "pay pin *** *** token=***");
    }

    fn text(text: &str) -> FieldValue {
        FieldValue::Text(text.into())
    }

    fn alert_with_secrets() -> Alert {
        let steps = FieldValue::List(vec![text("curl -u a:hunter2")]);
        Alert {
            time: Timestamp(0),
            rule: "Rule".into(),
            priority: Priority::Warning,
            source: "syscall".into(),
            hostname: "web-1".into(),
            output: "args=-phunter2 shop secret=shop-tls other=(token=hunter2) env=hunter2b".into(),
            fields: vec![
                ("correlation.steps".into(), steps),
                ("ka.target.name".into(), text("shop-tls")),
                ("proc.args".into(), text("-phunter2 shop")),
                ("proc.env[DB_PASSWORD]".into(), text("hunter2b")),
                ("proc.key".into(), text("4711-1")),
                ("proc.name".into(), text("mysql")),
            ],
            tags: [].into(),
            processes: vec![ProcessSummary {
                pid: 1,
                started_at: Timestamp(0),
                exe_path: "/usr/bin/bash".into(),
                command_line: "bash -c mysql -phunter2 shop".into(),
                user: "root".into(),
                tree: None,
            }],
        }
    }

    #[test]
    fn every_part_of_an_alert_is_masked_but_not_the_labels_of_its_output() {
        let mut alert = alert_with_secrets();
        Redactor::default().redact(&mut alert);

        assert_eq!(alert.field("proc.key"), Some(&text("4711-1")));
        assert!(!format!("{alert:?}").contains("hunter2"), "{alert:?}");
        assert_eq!(
            &*alert.output,
            "args=-p*** shop secret=shop-tls other=(token=***) env=***"
        );
    }

    #[test]
    fn repeated_secrets_do_not_multiply_the_output() {
        const COUNT: usize = 5_000;
        let mut alert = alert_with_secrets();
        alert.output = "key=* ".repeat(COUNT).into();
        alert.fields = vec![("list".into(), FieldValue::List(vec![text("key=*"); COUNT]))];

        Redactor::default().redact(&mut alert);
        assert_eq!(*alert.output, "key=*** ".repeat(COUNT));
    }

    proptest! {
        #[test]
        fn any_text_can_be_masked(text in "(curl -u |password=|://|-key |[@:/ '\"]|\\PC){0,12}") {
            let separators = |text: &str| text.matches([' ', ';', '|', '&']).count();
            prop_assert_eq!(separators(&masked(&text)), separators(&text));
        }
    }
}
