//! Templates for texts and JSON bodies, in the syntax of Jinja.
//!
//! The variables are those of [`Message`]. In a JSON body, `{{ text }}` prints a value with quotes
//! and escapes, so that the body is always valid JSON. `filters` has the filters besides those of
//! Jinja.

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

use super::{Alerts, Markup, Message, filters};
use crate::examples;

/// The limit for the instructions that one rendering executes. A body with a thousand fields needs
/// about ten thousand.
const FUEL: u64 = 1_000_000;

// The name of a template selects how its values are escaped: see `print_value`. For the names with
// an extension, minijinja chooses the escapes.
const TEXT: &str = "text.txt";
const JSON: &str = "body.json";
#[cfg(feature = "smtp")]
const HTML: &str = "body.html";
const SUBJECT: &str = "subject";
const MARKDOWN_TEXT: &str = "markdown";
const HTML_TEXT: &str = "markup";

/// The error message for an option, such as `title`, whose value the template `body` never prints.
pub(crate) const UNUSED: &str = "has no effect, because `body` does not use it";

/// Why a template cannot be compiled or rendered, or why its output is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    #[error("{0}")]
    Jinja(minijinja::Error),
    #[error("unknown variable `{name}`; {hint}")]
    UnknownVariable { name: String, hint: String },
    #[error("not valid JSON: {0}")]
    InvalidJson(serde_json::Error),
    #[error("expected a name without spaces and wildcards, found `{0}`")]
    InvalidSubject(String),
    #[error("`{0}` is no relative URL")]
    InvalidUrl(String),
}

/// A compiled template.
#[derive(Debug)]
pub(crate) struct Template {
    environment: Environment<'static>,
    name: &'static str,
    warning: Warning,
}

/// The last problem that did not prevent a message, such as a failed template for its title. It is
/// kept until the health check takes it. Clones share the value.
#[derive(Debug, Clone, Default)]
pub(crate) struct Warning(Arc<Mutex<Option<String>>>);

impl Warning {
    pub(crate) fn set(&self, reason: String) {
        *self.0.lock() = Some(reason);
    }

    pub(crate) fn take(&self) -> Option<String> {
        self.0.lock().take()
    }

    /// Returns the text of a rendered template. If rendering failed, the error becomes the warning.
    fn keep_error(&self, name: &str, rendered: Result<String, TemplateError>) -> Option<String> {
        match rendered {
            Ok(text) => Some(text),
            Err(error) => {
                warn!(name, %error, "failed to render template");
                self.set(format!(
                    "the template for `{name}` has failed, and was not used: {error}"
                ));
                None
            }
        }
    }
}

/// What the templates of a preset have besides their variables.
#[derive(Debug, Clone, Default)]
pub(crate) struct Globals {
    /// The variable `options`.
    pub(crate) options: BTreeMap<String, String>,
    /// Filters such as `alert | labels`: each renders its templates for an alert, and leaves out
    /// empty results.
    pub(crate) mappings: BTreeMap<&'static str, Arc<BTreeMap<String, Template>>>,
}

impl Template {
    /// Compiles a template for plain text.
    pub(crate) fn text(source: &str) -> Result<Self, TemplateError> {
        Self::compile(TEXT, source, &Globals::default(), &example_messages())
    }

    /// Compiles a template whose own text is markup. The values that it prints are escaped, unless
    /// they are marked `safe`.
    pub(crate) fn markup(source: &str, markup: Markup) -> Result<Self, TemplateError> {
        let name = match markup {
            Markup::Plain => TEXT,
            Markup::Markdown => MARKDOWN_TEXT,
            Markup::Html => HTML_TEXT,
        };
        Self::compile(name, source, &Globals::default(), &example_messages())
    }

    /// Compiles a template for plain text that has only the variable `options`.
    pub(crate) fn options(source: &str, globals: &Globals) -> Result<Self, TemplateError> {
        Self::compile::<()>(TEXT, source, globals, &[])
    }

    /// Compiles a template for an HTML document.
    #[cfg(feature = "smtp")]
    pub(crate) fn html(source: &str) -> Result<Self, TemplateError> {
        Self::compile(HTML, source, &Globals::default(), &example_messages())
    }

    /// Compiles a template for the JSON body of a notification.
    pub(crate) fn json(source: &str, globals: &Globals) -> Result<Self, TemplateError> {
        Self::compile(JSON, source, globals, &example_messages())
    }

    /// Compiles a template for a body with several alerts: plain text, or one or several JSON
    /// values.
    pub(crate) fn archive(
        source: &str,
        globals: &Globals,
        is_text: bool,
    ) -> Result<Self, TemplateError> {
        let alerts = Alerts::new(&[examples::archived(1), examples::archived(2)]);
        let name = if is_text { TEXT } else { JSON };
        Self::compile(name, source, globals, &[alerts])
    }

    /// Compiles a template for a JSON body with one archived alert, whose keys are the variables.
    pub(crate) fn archive_one(source: &str, globals: &Globals) -> Result<Self, TemplateError> {
        Self::compile(
            JSON,
            source,
            globals,
            &Alerts::new(&[examples::archived(1)]).alerts,
        )
    }

    /// Compiles a template that extracts the error message from the response of a service. Its
    /// variables are `response` (the parsed JSON) and `text` (the raw body).
    pub(crate) fn response(source: &str) -> Result<Self, TemplateError> {
        let mut template = Self::options(source, &Globals::default())?;
        // Missing keys render as empty text, which means that the response reports no error.
        template
            .environment
            .set_undefined_behavior(UndefinedBehavior::Chainable);
        Ok(template)
    }

    /// Compiles a template for plain text about an archived alert.
    pub(crate) fn alert(source: &str) -> Result<Self, TemplateError> {
        Self::compile(
            TEXT,
            source,
            &Globals::default(),
            &Alerts::new(&[examples::archived(1)]).alerts,
        )
    }

    /// Compiles a template for the subject, topic or routing key of an archived alert. Each value
    /// is printed as one word, as by falcosidekick: `Terminal shell in container` as
    /// `terminal_shell_in_container`.
    #[cfg(feature = "brokers")]
    pub(crate) fn subject(source: &str) -> Result<Self, TemplateError> {
        let alerts = Alerts::new(&[examples::archived(1)]).alerts;
        let template = Self::compile(SUBJECT, source, &Globals::default(), &alerts)?;

        let subject = template.render(&alerts[0])?;
        if subject.is_empty()
            || subject.contains(|letter: char| letter.is_whitespace() || "*>+#".contains(letter))
        {
            return Err(TemplateError::InvalidSubject(subject));
        }

        Ok(template)
    }

    /// Compiles a template and renders the examples with it. This finds misspelt variables and
    /// filters, and bodies that are not JSON, when the configuration is read.
    fn compile<E: Serialize>(
        name: &'static str,
        source: &str,
        globals: &Globals,
        examples: &[E],
    ) -> Result<Self, TemplateError> {
        let mut environment = Environment::new();
        environment.set_fuel(Some(FUEL));
        environment.set_formatter(print_value);
        filters::add(&mut environment);
        environment.add_global("options", Serde(&globals.options));

        let warning = Warning::default();
        // Each mapping, such as `labels`, becomes a filter that renders its templates for an alert.
        // These filters share `warning` with the template, and report their failures there.
        for (name, templates) in globals.mappings.clone() {
            let warning = warning.clone();
            environment.add_filter(name, move |Serde(alert)| {
                render_each(&templates, &alert, &warning)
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

    /// Fails, with a hint, if the template uses a variable that is neither in `example` nor global.
    fn check_variables(&self, example: &impl Serialize) -> Result<(), TemplateError> {
        let example = serde_json::to_value(example).expect("an example has only text keys");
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

        if self.name == JSON {
            let mut values = serde_json::Deserializer::from_str(&text).into_iter::<IgnoredAny>();
            values
                .try_for_each(|value| value.map(drop))
                .map_err(TemplateError::InvalidJson)?;
        }
        Ok(text)
    }

    /// Renders an optional part of a message. A failure only sets the warning, which calls the
    /// template by `name`, its key in the configuration.
    pub(crate) fn render_or_warn(&self, name: &str, variables: &impl Serialize) -> Option<String> {
        self.warning.keep_error(name, self.render(variables))
    }

    /// Returns and clears the last error of this template or of one of its labels.
    pub(crate) fn take_warning(&self) -> Option<String> {
        self.warning.take()
    }
}

/// Prints the value of a `{{ ... }}`, with the escapes that the name of the template selects.
fn print_value(
    output: &mut Output<'_>,
    state: &mut State<'_, '_>,
    value: &Value,
) -> Result<(), minijinja::Error> {
    // A field without a value is an empty text, not "none".
    let value = if value.is_none() {
        &Value::UNDEFINED
    } else {
        value
    };

    let text = match state.name() {
        SUBJECT => filters::word(&value.to_string()),
        MARKDOWN_TEXT if !value.is_safe() => Markup::Markdown.escape(&value.to_string()),
        HTML_TEXT if !value.is_safe() => Markup::Html.escape(&value.to_string()),
        _ => return escape_formatter(output, state, value),
    };
    Ok(output.write_str(&text)?)
}

/// Renders labels or annotations for an alert, and leaves out those that fail or are empty.
fn render_each(
    templates: &BTreeMap<String, Template>,
    alert: &serde_json::Value,
    warning: &Warning,
) -> Value {
    let values = templates.iter().filter_map(|(name, template)| {
        let value = warning.keep_error(name, template.render(alert))?;
        (!value.is_empty()).then_some((name.as_str(), value))
    });
    Value::from_pairs(values)
}

/// A template for a text about an alert. Its variables are the keys of the alert in the JSON format
/// of Falco.
#[derive(Debug)]
pub struct AlertTemplate(Template);

impl AlertTemplate {
    pub fn compile(source: &str) -> Result<Self, TemplateError> {
        Template::compile(
            TEXT,
            source,
            &Globals::default(),
            &[document_of(&examples::archived(1).alert)],
        )
        .map(Self)
    }

    /// Returns the text of the field `name`, without white space at both ends; `None` if the
    /// template fails.
    pub fn render(&self, name: &str, alert: &Alert) -> Option<String> {
        self.0
            .render_or_warn(name, &document_of(alert))
            .map(|text| text.trim().to_owned())
    }

    /// Returns and clears the last error of the template.
    pub fn take_warning(&self) -> Option<String> {
        self.0.take_warning()
    }
}

fn document_of(alert: &Alert) -> serde_json::Value {
    super::parse(&alert.to_falco_json())
}

/// Returns the names of the fields in `output_fields['...']` and `output_fields.name`.
pub(crate) fn output_fields(source: &str) -> Vec<&str> {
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
            .split(|letter: char| !letter.is_alphanumeric() && letter != '_')
            .next();
    }

    let index = rest.trim_start().strip_prefix('[')?.trim_start();
    let quote = index
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''))?;
    index[1..].split(quote).next()
}

fn example_messages() -> Vec<Message> {
    examples::all()
        .iter()
        .map(|example| Message::new(example, Some("https://tiercel.example.org")))
        .collect()
}

/// The body of a notification, with the templates for its variables `title` and `text`. A template
/// that fails is replaced by the default: a notification is never lost because of it.
#[derive(Debug)]
pub(crate) struct MessageTemplates {
    body: Template,
    title: Option<Template>,
    text: Option<Template>,
    /// The format of the service.
    markup: Markup,
    /// The URL of the web UI, for links.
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

    /// Compiles the template for the variable `key`. Fails if the body does not use that variable.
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
            let reason = UNUSED.to_owned();
            return Err(OptionError { key, reason });
        }

        let template =
            Template::markup(source, markup).map_err(|error| OptionError::new(key, error))?;
        Ok(Some(template))
    }

    /// Returns the body; `None` if its template fails.
    pub(crate) fn render(&self, notification: &Notification) -> Option<String> {
        let mut message = Message::new(notification, self.external_url.as_deref());

        // These two templates escape what they print, so they get the message before it is escaped.
        let render =
            |name, template: &Option<Template>| template.as_ref()?.render_or_warn(name, &message);
        let title = render("title", &self.title);
        let text = render("text", &self.text);

        message.escape(self.markup);
        message.title = title.unwrap_or(message.title);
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
    fn templates_use_the_keys_of_message_and_document() {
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
        let alert = &Alerts::new(&[examples::archived(1)]).alerts[0];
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
    fn errors_are_found_when_a_template_is_compiled() {
        check(
            Template::text("{{ titel }}"),
            "unknown variable `titel`; did you mean `title`?",
        );
        let error = |template: Result<Template, TemplateError>| template.unwrap_err().to_string();
        assert!(error(Template::text("{{ title")).contains("syntax error"));
        assert!(error(Template::text("{{ title | upcase }}")).contains("upcase"));
        assert!(error(Template::subject("falco.*.{{ rule }}")).contains("wildcards"));
        assert!(error(json("{text: 1}")).starts_with("not valid JSON"));
        assert!(
            error(Template::text(
                "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}"
            ))
            .contains("fuel")
        );
    }

    #[test]
    fn failed_template_is_replaced_by_the_default_text_and_reported_once() {
        // The template fails only in attempt 3, so it passes the check with examples at
        // compilation.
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

        // The failure gives the default text, which the body prints as a quoted JSON string. It
        // also gives a warning, which can be taken only once.
        assert_eq!(templates.take_warning(), None);
        assert_eq!(
            templates.render(&notification).unwrap(),
            format!("{:?}", Message::new(&notification, None).text)
        );
        assert!(
            templates
                .take_warning()
                .unwrap()
                .starts_with("the template for `text` has failed")
        );
        assert_eq!(templates.take_warning(), None);
    }

    #[test]
    fn numbers_that_json_lacks_can_be_rendered() {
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
