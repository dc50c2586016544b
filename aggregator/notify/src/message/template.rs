//! Jinja templates for text and JSON bodies.
//!
//! [`Message`] defines the variables for notification templates; archive templates use the alerts'
//! JSON instead. In a JSON body, `{{ text }}` is automatically quoted and escaped so that the
//! output is valid JSON. See `filters` for the custom filters.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use minijinja::value::{Serde, Value};
use minijinja::{Environment, Output, State, UndefinedBehavior, escape_formatter};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::IgnoredAny;
use tiercel_alert::Alert;
use tiercel_config::closest;
use tiercel_http_client::OptionError;
use tiercel_state::Notification;
use tracing::warn;

use super::{BatchContext, Markup, Message, filters};
use crate::examples;

/// The instruction budget for a single render. A body with 1,000 fields uses about 10,000.
const FUEL: u64 = 1_000_000;

// Template names. A template's name determines how its values are escaped (see `print_value`).
// Templates whose name has a file extension use minijinja's auto-escaping.
const PLAIN_TEXT: &str = "text.txt";
const JSON_BODY: &str = "body.json";
#[cfg(feature = "smtp")]
const HTML_BODY: &str = "body.html";
const SUBJECT: &str = "subject";
const MARKDOWN_TEXT: &str = "markdown";
const HTML_TEXT: &str = "markup";

/// The error for an option, such as `title`, that the `body` template never references.
pub(crate) const UNUSED_OPTION_ERROR: &str = "has no effect because `body` does not use it";

/// An error compiling or rendering a template, or validating its output.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    #[error("{0}")]
    Jinja(minijinja::Error),
    #[error("unknown variable `{name}`; {hint}")]
    UnknownVariable { name: String, hint: String },
    #[error("invalid JSON: {0}")]
    InvalidJson(serde_json::Error),
    #[error("expected a name without spaces or wildcards, found `{0}`")]
    InvalidSubject(String),
    #[error("invalid relative URL `{0}`")]
    InvalidUrl(String),
}

/// A compiled template.
#[derive(Debug)]
pub(crate) struct Template {
    environment: Environment<'static>,
    name: &'static str,
    warning: Warning,
}

/// The latest nonfatal error, such as a failed title template, held until the health check takes
/// it. Clones share the same value.
#[derive(Debug, Clone, Default)]
pub(crate) struct Warning(Arc<Mutex<Option<String>>>);

impl Warning {
    pub(crate) fn set(&self, reason: String) {
        *self.0.lock() = Some(reason);
    }

    pub(crate) fn take(&self) -> Option<String> {
        self.0.lock().take()
    }

    /// Converts a render result to an `Option`, recording any error as the warning.
    fn ok_or_warn(&self, name: &str, rendered: Result<String, TemplateError>) -> Option<String> {
        match rendered {
            Ok(text) => Some(text),
            Err(error) => {
                warn!(name, %error, "failed to render template");
                self.set(format!(
                    "skipped the `{name}` template because it failed to render: {error}"
                ));
                None
            }
        }
    }
}

/// The globals and filters available to a preset's templates.
#[derive(Debug, Clone, Default)]
pub(crate) struct Globals {
    /// The `options` variable.
    pub(crate) options: BTreeMap<String, String>,
    /// Named sets of templates, such as `labels`. Each set becomes a filter (`alert | labels`) that
    /// renders its templates for an alert and omits empty results.
    pub(crate) mappings: BTreeMap<&'static str, Arc<BTreeMap<String, Template>>>,
}

impl Template {
    /// Compiles a template for plain text.
    pub(crate) fn text(source: &str) -> Result<Self, TemplateError> {
        Self::compile(PLAIN_TEXT, source, &Globals::default(), &example_messages())
    }

    /// Compiles a markup template. Interpolated values are escaped unless marked `safe`.
    pub(crate) fn markup(source: &str, markup: Markup) -> Result<Self, TemplateError> {
        let name = match markup {
            Markup::Plain => PLAIN_TEXT,
            Markup::Markdown => MARKDOWN_TEXT,
            Markup::Html => HTML_TEXT,
        };
        Self::compile(name, source, &Globals::default(), &example_messages())
    }

    /// Compiles a plain text template whose only variable is `options`.
    pub(crate) fn options(source: &str, globals: &Globals) -> Result<Self, TemplateError> {
        Self::compile::<()>(PLAIN_TEXT, source, globals, &[])
    }

    /// Compiles a template for an HTML document.
    #[cfg(feature = "smtp")]
    pub(crate) fn html(source: &str) -> Result<Self, TemplateError> {
        Self::compile(HTML_BODY, source, &Globals::default(), &example_messages())
    }

    /// Compiles a template for the JSON body of a notification.
    pub(crate) fn json(source: &str, globals: &Globals) -> Result<Self, TemplateError> {
        Self::compile(JSON_BODY, source, globals, &example_messages())
    }

    /// Compiles a template for a batch of alerts. The output is either plain text or a sequence of
    /// JSON values.
    pub(crate) fn archive_batch(
        source: &str,
        globals: &Globals,
        is_text: bool,
    ) -> Result<Self, TemplateError> {
        let alerts = BatchContext::new(&[examples::archived(1), examples::archived(2)]);
        let name = if is_text { PLAIN_TEXT } else { JSON_BODY };
        Self::compile(name, source, globals, &[alerts])
    }

    /// Compiles a JSON template for a single archived alert. The alert's keys are the variables.
    pub(crate) fn alert_json(source: &str, globals: &Globals) -> Result<Self, TemplateError> {
        Self::compile(
            JSON_BODY,
            source,
            globals,
            &BatchContext::new(&[examples::archived(1)]).alerts,
        )
    }

    /// Compiles a template that extracts an error message from a service's response. Its variables
    /// are `response` (the parsed JSON) and `text` (the raw body).
    pub(crate) fn response(source: &str) -> Result<Self, TemplateError> {
        let mut template = Self::options(source, &Globals::default())?;
        // Missing keys render as an empty string, which means no error.
        template
            .environment
            .set_undefined_behavior(UndefinedBehavior::Chainable);
        Ok(template)
    }

    /// Compiles a plain text template for a single archived alert.
    pub(crate) fn alert_text(source: &str) -> Result<Self, TemplateError> {
        Self::compile(
            PLAIN_TEXT,
            source,
            &Globals::default(),
            &BatchContext::new(&[examples::archived(1)]).alerts,
        )
    }

    /// Compiles a template for an archived alert's subject, topic or routing key. As in
    /// falcosidekick, values are slugified: `Terminal shell in container` becomes
    /// `terminal_shell_in_container`.
    #[cfg(feature = "brokers")]
    pub(crate) fn subject(source: &str) -> Result<Self, TemplateError> {
        let alerts = BatchContext::new(&[examples::archived(1)]).alerts;
        let template = Self::compile(SUBJECT, source, &Globals::default(), &alerts)?;

        let subject = template.render(&alerts[0])?;
        if subject.is_empty() || subject.contains(|c: char| c.is_whitespace() || "*>+#".contains(c))
        {
            return Err(TemplateError::InvalidSubject(subject));
        }

        Ok(template)
    }

    /// Compiles a template and test-renders `examples`, so that misspelled variables, unknown
    /// filters and invalid JSON are caught when the configuration is loaded.
    fn compile<E: Serialize>(
        name: &'static str,
        source: &str,
        globals: &Globals,
        examples: &[E],
    ) -> Result<Self, TemplateError> {
        let mut environment = Environment::new();
        environment.set_fuel(Some(FUEL));
        environment.set_formatter(print_value);
        filters::register(&mut environment);
        environment.add_global("options", Serde(&globals.options));

        let warning = Warning::default();
        // Register each mapping, such as `labels`, as a filter. These filters report failures
        // through the template's `warning`.
        for (name, templates) in globals.mappings.clone() {
            let warning = warning.clone();
            environment.add_filter(name, move |Serde(alert)| {
                render_mapping(&templates, &alert, &warning)
            });
        }

        environment
            .add_template_owned(name, source.to_owned())
            .map_err(TemplateError::Jinja)?;
        let template = Self {
            environment,
            name,
            warning,
        };

        for example in examples {
            template.check_variables(example)?;
            template.render(example)?;
        }
        Ok(template)
    }

    /// Returns the variables that a template uses.
    pub(crate) fn variables(source: &str) -> HashSet<String> {
        let environment = Environment::new();
        let template = environment.template_from_str(source);
        template
            .map(|template| template.undeclared_variables(false))
            .unwrap_or_default()
    }

    /// Checks that every variable is either global or defined in `example`, and suggests a fix if
    /// not.
    fn check_variables(&self, example: &impl Serialize) -> Result<(), TemplateError> {
        let example = serde_json::to_value(example).expect("examples have only string keys");
        let known: Vec<&str> = example
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, _)| name.as_str())
            .collect();

        let template = self
            .environment
            .get_template(self.name)
            .map_err(TemplateError::Jinja)?;
        let globals: Vec<&str> = self.environment.globals().map(|(name, _)| name).collect();
        let nested = false; // `a.b` counts as the variable `a`.
        let mut unknown: Vec<String> = template.undeclared_variables(nested).into_iter().collect();
        unknown.retain(|name| !known.contains(&name.as_str()) && !globals.contains(&name.as_str()));
        unknown.sort();
        let Some(name) = unknown.first() else {
            return Ok(());
        };

        let hint = closest(name, &known).map_or_else(
            || format!("expected one of {}", known.join(", ")),
            |similar| format!("did you mean `{similar}`?"),
        );
        Err(TemplateError::UnknownVariable {
            name: name.clone(),
            hint,
        })
    }

    pub(crate) fn render(&self, variables: &impl Serialize) -> Result<String, TemplateError> {
        let template = self
            .environment
            .get_template(self.name)
            .map_err(TemplateError::Jinja)?;
        let text = template
            .render(Serde(variables))
            .map_err(TemplateError::Jinja)?;

        if self.name == JSON_BODY {
            let mut values = serde_json::Deserializer::from_str(&text).into_iter::<IgnoredAny>();
            values
                .try_for_each(|value| value.map(drop))
                .map_err(TemplateError::InvalidJson)?;
        }
        Ok(text)
    }

    /// Renders an optional part of a message. On failure, records a warning that refers to the
    /// template by its configuration key, `name`.
    pub(crate) fn render_or_warn(&self, name: &str, variables: &impl Serialize) -> Option<String> {
        self.warning.ok_or_warn(name, self.render(variables))
    }

    /// Takes the latest rendering error from this template or from one of its
    /// [`Globals::mappings`].
    pub(crate) fn take_warning(&self) -> Option<String> {
        self.warning.take()
    }
}

/// Prints a `{{ ... }}` expression, escaping it according to the template's name.
fn print_value(
    output: &mut Output<'_>,
    state: &mut State<'_, '_>,
    value: &Value,
) -> Result<(), minijinja::Error> {
    // Render null as an empty string instead of "none".
    let value = if value.is_none() {
        &Value::UNDEFINED
    } else {
        value
    };

    let text = match state.name() {
        SUBJECT => filters::slugify(&value.to_string()),
        MARKDOWN_TEXT if !value.is_safe() => Markup::Markdown.escape(&value.to_string()),
        HTML_TEXT if !value.is_safe() => Markup::Html.escape(&value.to_string()),
        _ => return escape_formatter(output, state, value),
    };
    Ok(output.write_str(&text)?)
}

/// Renders a mapping's templates for an alert, omitting any that fail or render as empty.
fn render_mapping(
    templates: &BTreeMap<String, Template>,
    alert: &serde_json::Value,
    warning: &Warning,
) -> Value {
    let values = templates.iter().filter_map(|(name, template)| {
        let value = warning.ok_or_warn(name, template.render(alert))?;
        (!value.is_empty()).then_some((name.as_str(), value))
    });
    Value::from_pairs(values)
}

/// A text template whose variables are an alert's keys in Falco's JSON format.
#[derive(Debug)]
pub struct AlertTemplate(Template);

impl AlertTemplate {
    pub fn compile(source: &str) -> Result<Self, TemplateError> {
        Template::compile(
            PLAIN_TEXT,
            source,
            &Globals::default(),
            &[examples::archived(1).alert.to_falco_value()],
        )
        .map(Self)
    }

    /// Renders the template and trims surrounding whitespace. On failure, returns `None` and
    /// records a warning that refers to the template as `name`.
    pub fn render(&self, name: &str, alert: &Alert) -> Option<String> {
        self.0
            .render_or_warn(name, &alert.to_falco_value())
            .map(|text| text.trim().to_owned())
    }

    /// Takes the latest rendering error.
    pub fn take_warning(&self) -> Option<String> {
        self.0.take_warning()
    }
}

/// Returns the field names that a template references as `output_fields['name']` or
/// `output_fields.name`.
pub(crate) fn referenced_output_fields(source: &str) -> Vec<&str> {
    source
        .split("output_fields")
        .skip(1)
        .filter_map(name_at_start)
        .filter(|name| !name.is_empty())
        .collect()
}

/// Returns the name in `.name`, `['name']` or `["name"]` at the start of `rest`.
fn name_at_start(rest: &str) -> Option<&str> {
    if let Some(name) = rest.strip_prefix('.') {
        return name
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next();
    }

    let index = rest.trim_start().strip_prefix('[')?.trim_start();
    let quote = index
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''))?;
    index.split(quote).nth(1)
}

fn example_messages() -> Vec<Message> {
    examples::all()
        .iter()
        .map(|example| Message::new(example, Some("https://tiercel.example.org")))
        .collect()
}

/// A notification's `body` template, plus optional `title` and `text` templates. If `title` or
/// `text` fails to render, its default is used so that the notification isn't lost.
#[derive(Debug)]
pub(crate) struct MessageTemplates {
    body: Template,
    title: Option<Template>,
    text: Option<Template>,
    /// The service's markup format.
    markup: Markup,
    /// The web UI's base URL, used in links.
    external_url: Option<String>,
}

impl MessageTemplates {
    pub(crate) fn compile(
        body: &str,
        [title, text]: [Option<&str>; 2],
        globals: &Globals,
        markup: Markup,
        external_url: Option<&str>,
    ) -> Result<Self, OptionError> {
        let used = Template::variables(body);
        let body =
            Template::json(body, globals).map_err(|error| OptionError::new("body", error))?;

        let title = Self::compile_part("title", title, &used, markup)?;
        let text = Self::compile_part("text", text, &used, markup)?;

        Ok(Self {
            body,
            title,
            text,
            markup,
            external_url: external_url.map(str::to_owned),
        })
    }

    /// Compiles the `title` or `text` template, as named by `key`. Fails if the template is set but
    /// the body doesn't use that variable.
    fn compile_part(
        key: &'static str,
        source: Option<&str>,
        used_by_body: &HashSet<String>,
        markup: Markup,
    ) -> Result<Option<Template>, OptionError> {
        let Some(source) = source else {
            return Ok(None);
        };
        if !used_by_body.contains(key) {
            let reason = UNUSED_OPTION_ERROR.to_owned();
            return Err(OptionError { key, reason });
        }

        let template =
            Template::markup(source, markup).map_err(|error| OptionError::new(key, error))?;
        Ok(Some(template))
    }

    /// Renders the body, or returns `None` if its template fails.
    pub(crate) fn render(&self, notification: &Notification) -> Option<String> {
        let mut message = Message::new(notification, self.external_url.as_deref());

        // These templates do their own escaping, so they need the unescaped message.
        let render =
            |name, template: &Option<Template>| template.as_ref()?.render_or_warn(name, &message);
        let title = render("title", &self.title);
        let text = render("text", &self.text);

        message.escape(self.markup);
        message.title = title.unwrap_or(message.title);
        message.brief &= text.is_none();
        message.text = text.unwrap_or(message.text);
        self.body.render_or_warn("body", &message)
    }

    pub(crate) fn take_warning(&self) -> Option<String> {
        self.title
            .iter()
            .chain(&self.text)
            .chain([&self.body])
            .find_map(Template::take_warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(source: &str) -> Result<Template, TemplateError> {
        Template::json(source, &Globals::default())
    }

    #[track_caller]
    fn check(template: Result<Template, TemplateError>, expected: &str) {
        let message = Message::new(&examples::finding(), None);
        let rendered = template.and_then(|template| template.render(&message));
        assert_eq!(rendered.unwrap_or_else(|error| error.to_string()), expected);
    }

    #[test]
    fn exposes_message_and_document_variables() {
        check(
            Template::text("{{ rule }} {{ output_fields['fd.name'] }}"),
            "Read sensitive file /etc/shadow",
        );
        check(
            Template::text("{{ title | shorten(8) }} x{{ tiercel.alerts }}"),
            "Warning… x5",
        );
        check(
            Template::text("{{ output_fields['proc.name'] }}{{ output_fields['k8s.ns.name'] }}"),
            "",
        );
        let subject =
            Template::subject("falco.{{ priority }}.{{ rule }}.{{ output_fields['k8s.ns.name'] }}");
        let alert = &BatchContext::new(&[examples::archived(1)]).alerts[0];
        assert_eq!(
            subject.unwrap().render(alert).unwrap(),
            "falco.warning.read_sensitive_file._"
        );
        check(
            json("{\"text\": {{ 'a \"b\"' }}, \"link\": {{ link }}}"),
            r#"{"text": "a \"b\"", "link": null}"#,
        );
    }

    #[test]
    fn compile_rejects_invalid_templates() {
        check(
            Template::text("{{ titel }}"),
            "unknown variable `titel`; did you mean `title`?",
        );
        let error = |template: Result<Template, TemplateError>| template.unwrap_err().to_string();
        assert!(error(Template::text("{{ title")).contains("syntax error"));
        assert!(error(Template::text("{{ title | upcase }}")).contains("upcase"));
        assert!(error(Template::subject("falco.*.{{ rule }}")).contains("wildcards"));
        assert!(error(json("{text: 1}")).starts_with("invalid JSON"));
        assert!(
            error(Template::text(
                "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}"
            ))
            .contains("fuel")
        );
    }

    #[test]
    fn failed_template_falls_back_to_default_and_warns_once() {
        // This template only fails on attempt 3, so it passes validation.
        let text = Some("{% if tiercel.attempt == 3 %}{{ rule.unknown() }}{% endif %}");
        let title = None;
        let body = "{{ text }}";
        let external_url = None;
        let templates = MessageTemplates::compile(
            body,
            [title, text],
            &Globals::default(),
            Markup::Plain,
            external_url,
        );
        let templates = templates.unwrap();
        let notification = Notification {
            attempt: 3,
            ..examples::finding()
        };

        // The body falls back to the default text (as a JSON string), and the warning can only be
        // taken once.
        assert_eq!(templates.take_warning(), None);
        assert_eq!(
            templates.render(&notification).unwrap(),
            format!("{:?}", Message::new(&notification, None).text)
        );
        assert!(
            templates
                .take_warning()
                .unwrap()
                .starts_with("skipped the `text` template because it failed")
        );
        assert_eq!(templates.take_warning(), None);
    }

    #[test]
    fn renders_nan_as_empty() {
        let fields = vec![("ratio".into(), tiercel_alert::FieldValue::Float(f64::NAN))];
        let alert = Alert {
            fields,
            ..Alert::clone(&examples::archived(1).alert)
        };
        assert_eq!(
            AlertTemplate::compile("a{{ output_fields.ratio }}")
                .unwrap()
                .render("a", &alert)
                .unwrap(),
            "a"
        );
    }
}
