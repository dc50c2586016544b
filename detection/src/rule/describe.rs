//! Describes the loaded rules, macros and lists in the JSON format of Falco's `-L` with
//! `json_output`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::set::{Rule, RuleSet};
use super::written::{WrittenException, WrittenList, WrittenMacro};
use crate::condition::ast::{
    Argument, Check, Expression, FieldName, Operand, Right, Test, Transformer,
};
use crate::condition::{DEPTH_MAX, parse, required_kinds, with_deep_stack};
use crate::event::EventKind;
use crate::field::{Class, FieldRef};

/// The names in a condition as written.
#[derive(Debug, Default)]
struct Parts {
    macros: BTreeSet<String>,
    fields: BTreeSet<String>,
    operators: BTreeSet<String>,
    /// Constants, including names of lists.
    constants: BTreeSet<String>,
}

impl RuleSet {
    /// Returns the rule with this name, or all rules, macros and lists.
    pub fn describe(&self, name: Option<&str>) -> Value {
        with_deep_stack(|| {
            let chosen = self
                .rules
                .iter()
                .filter(|rule| name.is_none_or(|name| *rule.name == *name));
            let rules: Vec<Value> = chosen.map(|rule| self.rule_json(rule)).collect();
            if name.is_some() {
                return json!({"rules": rules});
            }

            let definitions = &self.definitions;
            json!({
                "required_engine_version": definitions.engine_version.as_deref().unwrap_or("0"),
                "required_plugin_versions": definitions.plugin_versions,
                "rules": rules,
                "macros": definitions.macros.iter().map(|item| self.macro_json(item)).collect::<Vec<_>>(),
                "lists": definitions.lists.iter().map(|item| self.list_json(item)).collect::<Vec<_>>(),
            })
        })
    }

    /// Returns the rules and macros, without the lists, which can be very long.
    pub fn describe_conditions(&self) -> Value {
        with_deep_stack(|| {
            let rules = self.rules.iter().map(|rule| self.rule_json(rule));
            let macros = self
                .definitions
                .macros
                .iter()
                .map(|item| self.macro_json(item));
            Value::from_iter([
                ("rules", Value::from_iter(rules)),
                ("macros", Value::from_iter(macros)),
            ])
        })
    }

    /// Describes one rule: `info` has the rule as written, and `details` has what it uses.
    fn rule_json(&self, rule: &Rule) -> Value {
        let written = &rule.written;
        let conditions = written.conditions.iter().map(String::as_str);

        // The parts are the macros, fields, operators and constants that the conditions name.
        let parts = Parts::of(conditions.clone());

        // A correlation is described by its steps. A plain rule has exactly one condition.
        let steps = rule
            .correlation
            .as_ref()
            .map(|correlation| correlation.describe(conditions));
        let output_fields: BTreeSet<String> = rule
            .format
            .fields()
            .iter()
            .map(ToString::to_string)
            .collect();
        let exceptions = &written.exceptions;
        let tests = || exceptions.iter().flat_map(|exception| &exception.tests);
        let exception_fields: BTreeSet<_> = tests().map(|(field, _)| field).collect();
        let exception_operators: BTreeSet<_> = tests().map(|(_, operator)| operator).collect();
        let fields = parts.fields.iter().chain(&output_fields);

        json!({
            "info": {
                "name": &*rule.name,
                "condition": steps.unwrap_or_else(|| written.conditions.concat()),
                "priority": rule.priority.name(),
                "output": written.output,
                "description": rule.description,
                "enabled": rule.enabled,
                "source": &*rule.source,
                "capture": written.capture,
                "capture_duration": written.capture_duration_ms,
                "tags": rule.tags.iter().map(|tag| &**tag).collect::<Vec<_>>(),
            },
            "details": {
                "macros": parts.macros,
                "lists": self.lists_among(&parts.constants),
                "condition_operators": parts.operators,
                "condition_fields": parts.fields,
                "output_fields": output_fields,
                "exceptions": exceptions.iter().map(WrittenException::to_json).collect::<Vec<_>>(),
                "exception_names": exceptions.iter().map(|exception| &exception.name).collect::<BTreeSet<_>>(),
                "exception_fields": exception_fields,
                "exception_operators": exception_operators,
                "events": rule.kinds.iter().map(EventKind::name).collect::<Vec<_>>(),
                "condition_compiled": rule.condition,
                "output_compiled": rule.output,
                "plugins": plugins(fields),
            },
        })
    }

    fn macro_json(&self, written: &WrittenMacro) -> Value {
        let parts = Parts::of([&*written.condition]);
        let kinds = written
            .resolved
            .as_ref()
            .and_then(|resolved| required_kinds(resolved).ok());
        let events: Vec<&str> = kinds
            .iter()
            .flat_map(|kinds| kinds.iter())
            .map(EventKind::name)
            .collect();

        json!({
            "info": {"name": written.name, "condition": written.condition},
            "details": {
                "macros": parts.macros,
                "lists": self.lists_among(&parts.constants),
                "condition_operators": parts.operators,
                "condition_fields": parts.fields,
                "events": events,
                "condition_compiled": written.resolved.as_ref().map(ToString::to_string).unwrap_or_default(),
                "plugins": plugins(parts.fields.iter()),
            },
        })
    }

    fn list_json(&self, written: &WrittenList) -> Value {
        let items = written.items.iter().map(str::to_owned).collect();
        json!({
            "info": {"name": written.name, "items": written.items.iter().collect::<Vec<_>>()},
            "details": {
                "lists": self.lists_among(&items),
                "items_compiled": written.resolved.iter().collect::<Vec<_>>(),
                "plugins": plugins([].into_iter()),
            },
        })
    }

    /// Returns the `names` that are names of lists, in order of definition.
    fn lists_among<'a>(&'a self, names: &BTreeSet<String>) -> Vec<&'a str> {
        let lists = self.definitions.lists.iter().map(|list| list.name.as_str());
        lists.filter(|list| names.contains(*list)).collect()
    }
}

impl WrittenException {
    fn to_json(&self) -> Value {
        let (fields, comparisons): (Vec<&String>, Vec<&String>) = self
            .tests
            .iter()
            .map(|(field, comparison)| (field, comparison))
            .unzip();
        json!({"name": self.name, "fields": fields, "comps": comparisons})
    }
}

/// Returns the Falco plugins that provide the fields.
fn plugins<'a>(fields: impl Iterator<Item = &'a String>) -> BTreeSet<&'static str> {
    let classes = fields
        .filter_map(|field| FieldRef::parse(field).ok())
        .map(|field| field.field().class);
    let plugins = classes.filter_map(|class| match class {
        Class::Container => Some("container"),
        Class::KubernetesAudit => Some("k8saudit"),
        Class::Json => Some("json"),
        Class::Event
        | Class::Process
        | Class::User
        | Class::Group
        | Class::Origin
        | Class::Descriptor
        | Class::Path
        | Class::Dns
        | Class::Indicator
        | Class::Poll
        | Class::Kubernetes
        | Class::Internal => None,
    });
    plugins.collect()
}

impl Parts {
    fn of<'a>(conditions: impl IntoIterator<Item = &'a str>) -> Self {
        let mut parts = Self::default();
        for condition in conditions {
            if let Ok(expression) = parse(condition, DEPTH_MAX) {
                parts.add(&expression);
            }
        }
        parts
    }

    fn add(&mut self, expression: &Expression) {
        match expression {
            Expression::And(list) | Expression::Or(list) => {
                list.iter().for_each(|part| self.add(part))
            }
            Expression::Not(part) => self.add(part),
            Expression::Expanded(name, _) => {
                self.macros.insert(name.to_string());
            }
            Expression::Macro(name, _) => {
                self.macros.insert(name.clone());
            }
            Expression::Check(check) => self.add_check(check),
        }
    }

    /// Records the fields, the operator and the constants that one test of a condition uses.
    fn add_check(&mut self, check: &Check) {
        match &check.left {
            Operand::Field(field) => self.add_field(field),
            Operand::Transformer(transformer) => self.add_transformer(transformer),
        }

        match &check.test {
            Test::Exists => {
                self.operators.insert("exists".to_owned());
            }
            Test::Compare {
                operator,
                modifier,
                right,
            } => {
                let modifier = modifier
                    .map(|modifier| format!(" {}", modifier.name()))
                    .unwrap_or_default();
                self.operators
                    .insert(format!("{}{modifier}", operator.text()));
                match right {
                    Right::Field(field) => self.add_field(field),
                    Right::Transformer(transformer) => self.add_transformer(transformer),
                    Right::Literal(_) | Right::List(_) => {
                        let texts = right
                            .literals()
                            .iter()
                            .map(|literal| literal.text().into_owned());
                        self.constants.extend(texts);
                    }
                }
            }
        }
    }

    fn add_field(&mut self, field: &FieldName) {
        self.fields.insert(field.to_string());
    }

    fn add_transformer(&mut self, transformer: &Transformer) {
        self.add_arguments(&transformer.arguments);
    }

    fn add_arguments(&mut self, arguments: &[Argument]) {
        for argument in arguments {
            match argument {
                Argument::Field(field) => self.add_field(field),
                Argument::Transformer(inner) => self.add_transformer(inner),
                Argument::List(items) => self.add_arguments(items),
                Argument::Literal(_) => {}
            }
        }
    }
}
