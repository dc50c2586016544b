//! Masks passwords and tokens in alerts before they are written or sent.
//!
//! Alert content is attacker-controlled, and an attacker could try to hide a command by disguising
//! it as a secret. The built-in patterns therefore mask at most one word per secret, stopping at
//! whitespace, a quote or a shell separator. For the same reason, a secret is masked only where its
//! context identifies it, not everywhere the same string appears.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

use crate::{Alert, FieldValue, Text};

/// The placeholder that replaces a secret.
pub const MASK: &str = "***";

// Any HTTP input client can send arbitrary strings. These limits keep the running time linear.
/// The maximum number of field values to search for in an alert's output line. Only values that
/// contain a secret count toward this limit.
const OUTPUT_SEARCHES_MAX: usize = 64;
/// The maximum number of occurrences of one field to mask in the output.
const OCCURRENCES_MAX: usize = 8;
/// The maximum number of bytes to inspect before a secret. Also limits the length of the program
/// path that is prepended to an argument list when scanning it for secrets.
const LOOKBEHIND_BYTES: usize = 256;

/// Matches one character of a value: anything except whitespace, quotes and shell separators.
const VALUE: &str = r#"[^\s'"`;&|<>()]"#;

/// Matches the name of an option, variable or header that holds a secret. The name must end with a
/// word such as `password` or `token`, so `--password-file` and `PasswordAuthentication` don't
/// match.
const NAME: &str = r"(?i:[\w.-]*(?:pass(?:word|wd|phrase)|secret|token|[_.-]pass|(?:db|store)pass|_pwd|(?:[_.-]|api|access|secret)key(?:_base)?))";

/// Matches the arguments between a program name and the option that takes a secret. Command lines
/// don't preserve quoting, so an argument can contain `&` or `;`.
const ARGUMENTS: &str = r"(?: (?:[^\n ]| [^\n&|])*?)?";

/// The built-in secret patterns. Each has one capture group, which is the secret. `{value}`,
/// `{name}` and `{arguments}` expand to the constants above.
const PATTERNS: &[&str] = &[
    // Variables, options, URL parameters, JSON fields and headers.
    r#"(?:{name}|\b(?i:pass|key|session|sessionid)|\b[Pp]wd)=\\?['"]?({value}+)"#,
    r#"(?:^|\s)-{name} +['"]?([{value}&&[^-]]{value}*)"#,
    r#"{name}\\?['"]: ?\\?['"]({value}+)"#,
    r"(?i:\b(?:x-[\w-]*(?:key|token|secret)|[a-z]+-token|api-?key|cookie)): ?({value}+)",
    r"(?i:\bauthorization: ?(?:(?:apikey|basic|bearer|negotiate|token) +)?)({value}+)",
    // A password in a URL. It extends to the last `@` before the path.
    r"://[^\s/:]*:([{value}&&[^/]]+)@",
    // Programs whose option names don't indicate a secret.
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
    // GitHub, GitLab, Slack, Vault, npm, Stripe, OpenAI and Google tokens, and JSON Web Tokens.
    r"\b((?:gh[oprsu]_|github_pat_|glpat-|xox[abeprs]-|hv[bs]\.|npm_|[rs]k_live_|sk-|AIza)[A-Za-z0-9][\w-]{19,})",
    r"\b(eyJ[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]+)",
    r"hooks\.slack\.com/services/([\w/]+)",
    // Our member join tokens, our other generated secrets, action links and age identities. The
    // prefixes stay visible, so that an analyst can tell what was exposed.
    r"tiercel-join-([\w-]{16,})",
    r"\.tiercel-([0-9a-f]{16,})",
    r"://{value}+/actions/([\w-]{64,})",
    r"AGE-SECRET-KEY-((?:PQ-)?1[0-9A-Z]{16,})",
    // Operators choose their own preloaded join tokens, so only the command identifies those.
    r#"\becho ['"]?({value}+)['"]? *\| *(?:sudo )?tiercel-(?:agent|aggregator) join"#,
];

/// The built-in patterns. They're compiled on the first alert, so an idle agent doesn't pay for
/// them.
static BUILTIN: LazyLock<BuiltinPatterns> = LazyLock::new(BuiltinPatterns::compile);

struct BuiltinPatterns {
    /// The union of all patterns. Most strings contain no secrets and need only this search.
    any: Regex,
    patterns: Vec<Regex>,
    /// [`NAME`], anchored at both ends.
    name: Regex,
}

impl BuiltinPatterns {
    fn compile() -> Self {
        let expand = |template: &&str| {
            template
                .replace("{value}", VALUE)
                .replace("{name}", NAME)
                .replace("{arguments}", ARGUMENTS)
        };
        let compile = |pattern: &String| {
            let regex = RegexBuilder::new(pattern).unicode(false).build();
            regex.expect("the built-in patterns are valid")
        };

        let patterns = Vec::from_iter(PATTERNS.iter().map(expand));
        Self {
            any: compile(&patterns.join("|")),
            patterns: patterns.iter().map(compile).collect(),
            name: compile(&format!("^{NAME}$")),
        }
    }
}

/// A user-defined regex for additional secrets. Its capture groups are masked, or the entire match
/// if it has no groups.
#[derive(Debug, Clone)]
pub struct SecretPattern(regex::Regex);

impl SecretPattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    ///
    /// Fails if `pattern` is not a valid regex.
    pub fn new(pattern: &str) -> Result<Self, regex::Error> {
        regex::Regex::new(pattern).map(Self)
    }

    fn find_in(&self, text: &str, secrets: &mut Vec<Range<usize>>) {
        let has_groups = self.0.captures_len() > 1;
        for captures in self.0.captures_iter(text) {
            let parts = captures.iter().skip(usize::from(has_groups)).flatten();
            secrets.extend(parts.map(|part| part.range()));
        }
    }
}

impl PartialEq for SecretPattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

/// Masks secrets that match the built-in or user-defined patterns.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Redactor {
    pub user_patterns: Vec<SecretPattern>,
}

impl Redactor {
    /// Masks secrets in an alert's output, fields and command lines.
    pub fn redact(&self, alert: &mut Alert) {
        // An output format such as `secret=%ka.target.name` produces what looks like a secret, but
        // `secret` is only a field label there, so don't mask the value.
        let output = &*alert.output;
        let mut output_secrets = self.find(output);
        if !output_secrets.is_empty() {
            let field_values = string_values(&alert.fields);
            output_secrets.retain(|secret| !is_labeled_field(output, secret, &field_values));
        }

        // Some secrets can only be recognized from the field name or the program name, and the
        // output line may include neither. Find these secrets in each field, and mask them wherever
        // the field's value appears in the output line too.
        let programs = program_names(alert);
        let mut remaining_searches = 0..OUTPUT_SEARCHES_MAX;
        for (name, value) in &mut alert.fields {
            visit_strings(value, &mut |text| {
                let secrets = self.find_in_field(name, text, &programs);
                if !secrets.is_empty() && remaining_searches.next().is_some() {
                    for (start, _) in output.match_indices(&**text).take(OCCURRENCES_MAX) {
                        let shifted = secrets
                            .iter()
                            .map(|span| start + span.start..start + span.end);
                        output_secrets.extend(shifted);
                    }
                }
                if let Some(masked) = mask_ranges(text, secrets) {
                    *text = masked.into();
                }
            });
        }
        if let Some(masked) = mask_ranges(output, output_secrets) {
            alert.output = masked.into();
        }

        for process in &mut alert.processes {
            if let Some(masked) = self.mask(&process.command_line) {
                process.command_line = masked.into();
            }
        }
    }

    /// Returns `text` with its secrets masked, or `None` if there are no secrets.
    pub fn mask(&self, text: &str) -> Option<String> {
        mask_ranges(text, self.find(text))
    }

    /// Like [`Self::find`], but also uses the field name and the alert's program names as context.
    fn find_in_field(&self, name: &str, text: &str, programs: &[Text]) -> Vec<Range<usize>> {
        let mut secrets = self.find(text);
        if !text.is_empty() && is_secret_field(name) {
            secrets.push(0..text.len());
        }

        // Whether `-pX` is a password depends on the program. Argument list fields such as
        // `proc.args` omit the program, so prepend each candidate before searching.
        for program in programs.iter().filter(|_| name.ends_with("args")) {
            let start = program.len() + " ".len();
            let command_secrets = self.find(&format!("{program} {text}"));
            let in_text = command_secrets
                .into_iter()
                .filter(|secret| secret.start >= start);
            secrets.extend(in_text.map(|secret| secret.start - start..secret.end - start));
        }
        secrets
    }

    /// Returns the byte ranges of the secrets in `text`. The ranges are unordered and may overlap.
    fn find(&self, text: &str) -> Vec<Range<usize>> {
        let mut secrets = Vec::new();
        let bytes = text.as_bytes();
        if BUILTIN.any.is_match(bytes) {
            let matches = BUILTIN
                .patterns
                .iter()
                .flat_map(|regex| regex.captures_iter(bytes));
            let values = matches.filter_map(|captures| Some(captures.get(1)?.range()));
            let values = values.filter(|value| !is_key_path(text, value));
            secrets.extend(values.map(|value| truncate_at_expansion(text, value)));
        }

        for pattern in &self.user_patterns {
            pattern.find_in(text, &mut secrets);
        }
        secrets
    }
}

/// Returns the names and executable paths of the alert's processes. Returns an empty list if the
/// alert has no argument list field, such as `proc.args`.
fn program_names(alert: &Alert) -> Vec<Text> {
    if !alert.fields.iter().any(|(name, _)| name.ends_with("args")) {
        return Vec::new();
    }

    let fields = ["proc.name", "proc.exe", "proc.exepath"].map(|name| alert.field(name));
    let from_fields = fields.into_iter().flatten().map(ToString::to_string);
    let from_processes = alert
        .processes
        .iter()
        .map(|process| process.exe_path.clone());
    let programs = from_fields.map(Text::from).chain(from_processes);
    programs
        .filter(|program| program.len() <= LOOKBEHIND_BYTES)
        .collect()
}

fn visit_strings(value: &mut FieldValue, visit: &mut impl FnMut(&mut Text)) {
    if let FieldValue::Text(text) = value {
        visit(text);
    } else if let FieldValue::List(items) = value {
        items.iter_mut().for_each(|item| visit_strings(item, visit));
    }
}

/// Returns whether a value is a path passed to an option such as `--key`. Analysts need to see
/// these paths.
fn is_key_path(text: &str, value: &Range<usize>) -> bool {
    let option = text[..value.start].trim_end_matches([' ', '=', '\'', '"']);
    let is_path = ["/", "./", "../", "~/"]
        .iter()
        .any(|prefix| text[value.clone()].starts_with(prefix));
    option.ends_with("-key") && is_path
}

/// Truncates a secret's range at `${`, `$IFS` or a comma inside braces. The shell can expand these
/// into additional words, which could form a command that must remain visible.
fn truncate_at_expansion(text: &str, secret: Range<usize>) -> Range<usize> {
    let value = &text[secret.clone()];
    let word_before = text[..secret.start].bytes().rev().take(LOOKBEHIND_BYTES);
    let is_in_braces = word_before
        .take_while(|byte| !b" '\"".contains(byte))
        .any(|byte| byte == b'{');

    let comma = value.find(',').filter(|_| is_in_braces);
    let ends = [value.find("${"), value.find("$IFS"), comma];
    let length = ends.into_iter().flatten().min().unwrap_or(value.len());
    secret.start..secret.start + length
}

/// Returns whether a field name, such as `proc.env[DB_PASSWORD]` or `api_key`, marks the entire
/// value as a secret. Dotted names such as `proc.key` are built into the rule language and aren't
/// treated as secrets.
fn is_secret_field(field: &str) -> bool {
    let argument = field
        .strip_suffix(']')
        .and_then(|rest| rest.rsplit_once('['));
    let name = argument.map_or(field, |(_, argument)| argument);
    !name.contains('.') && BUILTIN.name.is_match(name.as_bytes())
}

fn string_values(fields: &[(Text, FieldValue)]) -> HashSet<&str> {
    let values = fields.iter().filter_map(|(_, value)| {
        let FieldValue::Text(text) = value else {
            return None;
        };
        Some(&**text)
    });
    values.collect()
}

/// Returns whether a range of the output follows `label=` and equals a field's entire value.
fn is_labeled_field(output: &str, value: &Range<usize>, field_values: &HashSet<&str>) -> bool {
    let Some(before) = output[..value.start].strip_suffix('=') else {
        return false;
    };

    // Don't mistake an option for a label, as in `--user deploy --password=deploy`.
    let label = before.bytes().rev().take(LOOKBEHIND_BYTES);
    let is_label = label
        .take_while(|byte| !b" (".contains(byte))
        .all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    is_label && field_values.contains(&output[value.clone()])
}

/// Replaces the given ranges with [`MASK`]. Returns `None` if there is nothing to replace.
fn mask_ranges(text: &str, mut secrets: Vec<Range<usize>>) -> Option<String> {
    secrets.retain(|secret| !secret.is_empty());
    if secrets.is_empty() {
        return None;
    }
    secrets.sort_by_key(|secret| secret.start);

    let mut masked = String::with_capacity(text.len());
    let mut copied_up_to = 0;
    for secret in secrets {
        if secret.start >= copied_up_to {
            masked.push_str(&text[copied_up_to..secret.start]);
            masked.push_str(MASK);
        }
        copied_up_to = copied_up_to.max(secret.end);
    }
    masked.push_str(&text[copied_up_to..]);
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
    fn masks_only_the_secret() {
        // `@@` is a placeholder for the secret.
        for template in [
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
            "sudo sh -c 'echo @@ | tiercel-aggregator join --server a:2802'",
            "sh -c echo @@ | sudo tiercel-agent join --server a:2802",
            "psql -c ALTER USER shop WITH PASSWORD '@@'",
        ] {
            for secret in ["hunter2", "p4$$w0rd!#%^*_+=ä", "a@b"] {
                let text = template.replace("@@", secret);
                assert_eq!(masked(&text), template.replace("@@", MASK));
            }
        }
    }

    #[test]
    fn recognizes_tokens_by_format() {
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
    fn recognizes_our_own_secrets_in_any_command() {
        for (template, secret) in [
            (r"printf %s\ntiercel-join-@@:MIIB >token", "Ab-_9".repeat(8)),
            ("deploy ada.tiercel-@@ now", "0f".repeat(16)),
            ("open https://a/login#link=ada.tiercel-@@", "0f".repeat(16)),
            ("curl https://a/tiercel/actions/@@", "Ab-_9".repeat(16)),
            ("echo AGE-SECRET-KEY-@@ >identity", "1QZ".repeat(20)),
            ("echo AGE-SECRET-KEY-@@", format!("PQ-{}", "1QZ".repeat(20))),
        ] {
            let text = template.replace("@@", &secret);
            assert_eq!(masked(&text), template.replace("@@", MASK));
        }
    }

    #[test]
    fn keeps_ordinary_arguments() {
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
            "kubectl get secret tiercel-join-token",
            "ping tiercel-aggregator-1.tiercel-aggregator",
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
    fn custom_pattern_masks_groups_or_entire_match() {
        let patterns =
            ["pin (\\d+)", "ACME-[0-9]+", "z*"].map(|pattern| SecretPattern::new(pattern).unwrap());
        let redactor = Redactor {
            user_patterns: patterns.into(),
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
    fn redacts_entire_alert_but_ignores_output_labels() {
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
        fn masking_preserves_separators(text in "(curl -u |password=|://|-key |[@:/ '\"]|\\PC){0,12}") {
            let separators = |text: &str| text.matches([' ', ';', '|', '&']).count();
            prop_assert_eq!(separators(&masked(&text)), separators(&text));
        }
    }
}
