//! Describes the loaded rules, macros and lists in the JSON format that `falco -L` prints when
//! `json_output` is set.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::definitions::{ExceptionDefinition, ListDefinition, MacroDefinition};
use super::set::{Rule, RuleSet};
use crate::condition::ast::{
    Argument, Check, Expression, FieldName, Operand, Right, Test, Transformer,
};
use crate::condition::{DEPTH_MAX, parse, required_kinds, with_deep_stack};
use crate::event::EventKind;
use crate::field::{Class, FieldRef};

/// The symbols that a condition uses before macro and list expansion.
#[derive(Debug, Default)]
struct Symbols {
    macros: BTreeSet<String>,
    fields: BTreeSet<String>,
    operators: BTreeSet<String>,
    /// Constants, including list names.
    constants: BTreeSet<String>,
}

impl RuleSet {
    /// Describes the named rule, or all rules, macros and lists if `name` is `None`.
    pub fn describe(&self, name: Option<&str>) -> Value {
        with_deep_stack(|| {
            let selected = self
                .rules
                .iter()
                .filter(|rule| name.is_none_or(|name| *rule.name == *name));
            let rules: Vec<Value> = selected.map(|rule| self.rule_json(rule)).collect();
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

    /// Describes the rules and macros. Lists are omitted because they can be very long.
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

    /// Describes one rule: its definition under `info` and its dependencies under `details`.
    fn rule_json(&self, rule: &Rule) -> Value {
        let definition = &rule.definition;
        let conditions = definition.conditions.iter().map(String::as_str);

        let symbols = Symbols::from_conditions(conditions.clone());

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
        let exceptions = &definition.exceptions;
        let field_operators = || {
            exceptions
                .iter()
                .flat_map(|exception| &exception.field_operators)
        };
        let exception_fields: BTreeSet<_> = field_operators().map(|(field, _)| field).collect();
        let exception_operators: BTreeSet<_> =
            field_operators().map(|(_, operator)| operator).collect();
        let fields = symbols.fields.iter().chain(&output_fields);

        json!({
            "info": {
                "name": &*rule.name,
                "condition": steps.unwrap_or_else(|| definition.conditions.concat()),
                "priority": rule.priority.name(),
                "output": definition.output,
                "description": rule.description,
                "enabled": rule.enabled,
                "source": &*rule.source,
                "capture": definition.capture,
                "capture_duration": definition.capture_duration_ms,
                "tags": rule.tags.iter().map(|tag| &**tag).collect::<Vec<_>>(),
            },
            "details": {
                "macros": symbols.macros,
                "lists": self.referenced_lists(&symbols.constants),
                "condition_operators": symbols.operators,
                "condition_fields": symbols.fields,
                "output_fields": output_fields,
                "exceptions": exceptions.iter().map(ExceptionDefinition::to_json).collect::<Vec<_>>(),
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

    fn macro_json(&self, definition: &MacroDefinition) -> Value {
        let symbols = Symbols::from_conditions([&*definition.condition]);
        let kinds = definition
            .resolved
            .as_ref()
            .and_then(|resolved| required_kinds(resolved).ok());
        let events: Vec<&str> = kinds
            .iter()
            .flat_map(|kinds| kinds.iter())
            .map(EventKind::name)
            .collect();

        json!({
            "info": {"name": definition.name, "condition": definition.condition},
            "details": {
                "macros": symbols.macros,
                "lists": self.referenced_lists(&symbols.constants),
                "condition_operators": symbols.operators,
                "condition_fields": symbols.fields,
                "events": events,
                "condition_compiled": definition.resolved.as_ref().map(ToString::to_string).unwrap_or_default(),
                "plugins": plugins(symbols.fields.iter()),
            },
        })
    }

    fn list_json(&self, definition: &ListDefinition) -> Value {
        let items = definition.items.iter().map(str::to_owned).collect();
        json!({
            "info": {"name": definition.name, "items": definition.items.iter().collect::<Vec<_>>()},
            "details": {
                "lists": self.referenced_lists(&items),
                "items_compiled": definition.resolved.iter().collect::<Vec<_>>(),
                "plugins": plugins([].into_iter()),
            },
        })
    }

    /// Returns the entries of `names` that refer to lists, in definition order.
    fn referenced_lists<'a>(&'a self, names: &BTreeSet<String>) -> Vec<&'a str> {
        let lists = self.definitions.lists.iter().map(|list| list.name.as_str());
        lists.filter(|list| names.contains(*list)).collect()
    }
}

impl ExceptionDefinition {
    fn to_json(&self) -> Value {
        let (fields, operators): (Vec<&String>, Vec<&String>) = self
            .field_operators
            .iter()
            .map(|(field, operator)| (field, operator))
            .unzip();
        json!({"name": self.name, "fields": fields, "comps": operators})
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

impl Symbols {
    fn from_conditions<'a>(conditions: impl IntoIterator<Item = &'a str>) -> Self {
        let mut symbols = Self::default();
        for condition in conditions {
            if let Ok(expression) = parse(condition, DEPTH_MAX) {
                symbols.add(&expression);
            }
        }
        symbols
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
                        let values = right
                            .literals()
                            .iter()
                            .map(|literal| literal.text().into_owned());
                        self.constants.extend(values);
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
