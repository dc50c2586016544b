//! Fields, conditions and matchers in the rule language.

use serde_json::{Value, json};
use tiercel_detection::EventKind;
use tiercel_detection::condition::ast::{Function, Modifier};
use tiercel_detection::field::{ArgumentRule, Class, FieldFlags, FieldId, FieldType};
use tiercel_detection::search::{label, quote};

use crate::Generator;

const TEXT_OPERATORS: &str = "= == != contains icontains startswith endswith glob iglob regex";
const OTHER_OPERATORS: &str = "< <= > >= in intersects pmatch bcontains bstartswith rcontains";

impl Generator {
    /// Returns a field and its full name. Like [`Self::text`], it often repeats an earlier result.
    pub fn field(&mut self) -> (FieldId, String) {
        if !self.fields.is_empty() && self.chance(50) {
            return self.pick(&self.fields.clone());
        }

        // These fields would keep a system call rule from loading.
        let mut ids = Vec::from_iter(FieldId::all());
        if !self.chance(3) {
            ids.retain(|id| !matches!(id.field().class, Class::KubernetesAudit | Class::Json));
        }
        let id = self.pick(&ids);

        let mut name = id.field().name.to_owned();
        let argument = id.field().argument;
        if argument == ArgumentRule::Required
            || (argument == ArgumentRule::Optional && self.chance(50))
        {
            name = format!("{name}[{}]", self.word("0 1 1 2 2 flags"));
        }
        self.fields.push((id, name.clone()));
        (id, name)
    }

    /// Returns a value of the field's type.
    pub fn field_value(&mut self, id: FieldId) -> Value {
        match id.field().kind {
            _ if id == FieldId::EvtType => {
                self.pick(&Vec::from_iter(EventKind::all())).name().into()
            }
            FieldType::Text | FieldType::Bytes | FieldType::Dynamic => self.text().into(),
            FieldType::Bool => self.chance(50).into(),
            FieldType::Address => self.word("192.0.2.7 ::1").into(),
            FieldType::Network => self.word("192.0.2.0/24 ::/0").into(),
            FieldType::Signed
            | FieldType::Unsigned
            | FieldType::AbsoluteTime
            | FieldType::RelativeTime
            | FieldType::Double
            | FieldType::Port => {
                if self.chance(25) {
                    self.number()
                } else {
                    self.below(3).into()
                }
            }
        }
    }

    /// Returns values for most of the fields that the input has used so far.
    pub fn field_values(&mut self) -> serde_json::Map<String, Value> {
        let mut values = serde_json::Map::new();
        for (id, name) in self.fields.clone() {
            let value = if self.chance(10) {
                self.json()
            } else {
                self.field_value(id)
            };
            values.insert(name, value);
        }
        values
    }

    pub fn condition(&mut self) -> String {
        let tokens = match self.below(60) {
            0..36 => self.comparison(),
            36..50 => vec![self.condition(), self.word("and or"), self.condition()],
            50..57 => vec![self.word("( not("), self.condition(), ")".to_owned()],
            57..59 => self.list(4, |g| match g.below(4) {
                0 => g.field().1,
                1 => g.word(&format!("{TEXT_OPERATORS} {OTHER_OPERATORS}")),
                2 => g.word("and or not exists ( ) [ ] , \" ' val( tolower( anyof"),
                _ => g.text(),
            }),
            _ => {
                let depth = self.pick(&[30, 300, 990, 20_000]);
                let opening = self
                    .word("( not( tolower(")
                    .chars()
                    .take(10)
                    .collect::<String>();
                vec![
                    opening.repeat(depth),
                    self.comparison().join(" "),
                    ")".repeat(depth),
                ]
            }
        };
        self.join(&tokens)
    }

    /// Separates tokens with spaces, and occasionally with nothing or with unusual text.
    pub fn join(&mut self, tokens: &[String]) -> String {
        let spaced = tokens
            .iter()
            .map(|token| format!("{token}{}", self.mutate_text(2, " ")));
        let text = String::from_iter(spaced);
        self.mutate_text(2, text.trim_end_matches(' '))
    }

    fn comparison(&mut self) -> Vec<String> {
        let (id, mut left) = self.field();
        let is_text = id.field().kind == FieldType::Text;
        if is_text && self.chance(15) {
            left = format!("{}({left})", self.pick(&Function::ALL).name());
        }

        let literal = |g: &mut Self| {
            let value = g.field_value(id);
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            if value.is_string() && !g.chance(5) {
                quote(&text)
            } else {
                text
            }
        };
        let list = |g: &mut Self| format!("({})", g.list(2, literal).join(", "));
        let operators = if is_text { TEXT_OPERATORS } else { "= !=" };
        let (operator, right) = match self.below(12) {
            0 => return vec![left, "exists".to_owned()],
            1 => (self.word(OTHER_OPERATORS), literal(self)),
            _ if id.field().flags.has(FieldFlags::LIST) => (self.word("in intersects"), list(self)),
            2 => (self.word(operators), format!("val({})", self.field().1)),
            3 => (
                self.word(operators),
                format!("{} {}", self.pick(&Modifier::ALL).name(), list(self)),
            ),
            4 | 5 => (
                self.word(if is_text { "in pmatch" } else { "in" }),
                list(self),
            ),
            _ => (self.word(operators), literal(self)),
        };
        vec![left, operator, right]
    }

    /// Returns a matcher for a route, silence or search.
    pub fn matcher(&mut self) -> String {
        let key = if self.chance(50) {
            self.field().1
        } else {
            self.word(&label::COMMON.join(" "))
        };
        let tokens = [key, self.word("= != =~ !~ <= >"), self.text()];
        self.join(&tokens)
    }

    /// Returns an alert in Falco's JSON format.
    pub fn alert(&mut self) -> Value {
        self.list(3, Self::field);
        let mut fields = serde_json::Map::from_iter(self.list(2, |g| (g.text(), g.json())));
        fields.extend(self.field_values());

        // These fields determine the alert's incident and how it's described.
        let source = self.word("syscall syscall k8s_audit aws_cloudtrail");
        let prefixes: &[&str] = match (source.as_str(), self.chance(50)) {
            ("k8s_audit", _) => &[
                "ka.user.",
                "ka.target.",
                "ka.req.exec.",
                "ka.resp",
                "ka.verb",
            ],
            (_, false) => &[
                "origin.",
                "user.",
                "proc.cmdline",
                "proc.exe",
                "proc.name",
                "fd.name",
            ],
            (_, true) => &[
                "origin.",
                "container.i",
                "container.name",
                "k8s.ns.n",
                "k8s.pod.n",
                "fd.s",
            ],
        };
        for id in FieldId::all() {
            let name = id.field().name;
            if prefixes.iter().any(|prefix| name.starts_with(prefix)) && self.chance(60) {
                fields.insert(name.to_owned(), self.field_value(id));
            }
        }
        if self.chance(60) {
            fields.insert(
                "origin.kind".to_owned(),
                self.word("login job service exec").into(),
            );
        }

        let priority = self.word("Critical Error Warning Notice Debug");
        let mut alert = json!({
            "rule": self.text(),
            "output": format!("10:33:53.419063181: {priority} {}", self.list(3, Self::text).join(" ")),
            "priority": priority,
            "source": source,
            "hostname": self.word("web-1 web-2@prod"),
            "time": self.mutate_text(10, "2026-11-23T10:33:00.419063181Z"),
            "tags": self.list(2, Self::text),
            "output_fields": fields,
        });
        self.mutate_json(20, &mut alert);
        alert
    }
}
