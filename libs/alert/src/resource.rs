//! The resource of an alert: where it happened, in the words of an operator.

use super::{Alert, FieldValue};

/// The letters and digits of names that Kubernetes generates: no vowels, so that no words result.
const RANDOM: &str = "bcdfghjklmnpqrstvwxz2456789";

/// The characters of the hash that a Deployment adds to the names of its ReplicaSets.
const TEMPLATE_HASH: &str = "456789bcdf";

/// Adjectives in the names that Docker and Podman give to containers without a name, such as
/// `happy_turing2`.
const ADJECTIVES: &str = "admiring adoring affectionate agitated amazing angry awesome beautiful blissful bold boring brave \
    busy charming clever compassionate competent condescending confident cool cranky crazy dazzling determined distracted \
    dreamy eager ecstatic elastic elated elegant eloquent epic exciting fervent festive flamboyant focused friendly frosty \
    funny gallant gifted goofy gracious great happy hardcore heuristic hopeful hungry infallible inspiring intelligent \
    interesting jolly jovial keen kind laughing loving lucid magical modest musing mystifying naughty nervous nice nifty \
    nostalgic objective optimistic peaceful pedantic pensive practical priceless quirky quizzical recursing relaxed reverent \
    romantic sad serene sharp silly sleepy stoic strange stupefied suspicious sweet tender thirsty trusting unruffled upbeat \
    vibrant vigilant vigorous wizardly wonderful xenodochial youthful zealous zen";

impl Alert {
    /// Returns the resource: the workload of a pod, so that all its replicas are one resource; or a
    /// container on a host; or a host.
    ///
    /// Numbers in the names of containers are kept. Docker Compose uses them for replicas, but
    /// people also use them for different customers.
    pub(super) fn resource(&self, sender: &str) -> String {
        if let Some((namespace, pod)) = self.pod() {
            let owner = self
                .text("k8smeta.workload.name")
                .or_else(|| self.text("k8smeta.deployment.name"));
            return format!("{namespace}/{}", owner.unwrap_or_else(|| workload(pod)));
        }

        let host = self.host(sender);
        match self.container() {
            Some(container) => format!("{container} on {host}"),
            None => host,
        }
    }

    /// The name that a person gave to the container, or else its image or its ID.
    pub fn container(&self) -> Option<&str> {
        let given_name = self
            .text("container.name")
            .filter(|name| !is_generated(name));
        let container = given_name
            .or_else(|| self.text("container.image.repository"))
            .or_else(|| self.text("container.id"));
        container.filter(|container| *container != "host")
    }

    /// Namespace and name of the pod, if both are known.
    pub fn pod(&self) -> Option<(&str, &str)> {
        Some((
            self.first_text(&["k8s.ns.name", "k8smeta.ns.name"])?,
            self.first_text(&["k8s.pod.name", "k8smeta.pod.name"])?,
        ))
    }

    /// Returns the first of these fields that has a [text](Self::text).
    pub fn first_text(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.text(name))
    }

    /// Returns the name of the host. Two machines can have the same host name, so the name of the
    /// sender is added if it differs.
    pub(super) fn host(&self, sender: &str) -> String {
        let hostname = &*self.hostname;
        match sender.strip_prefix(hostname) {
            // The sender's name is enough if it is the host name (perhaps with a domain), or if the
            // alert names no host.
            Some(rest) if hostname.is_empty() || rest.is_empty() || rest.starts_with('.') => {
                sender.to_owned()
            }
            _ if sender.is_empty() => hostname.to_owned(),
            _ => format!("{hostname} ({sender})"),
        }
    }

    /// Returns a field that is text, unless it is empty or `<NA>`.
    pub fn text(&self, name: &str) -> Option<&str> {
        match self.field(name)? {
            FieldValue::Text(text) if !text.is_empty() && **text != *"<NA>" => Some(text),
            FieldValue::Text(_)
            | FieldValue::Missing
            | FieldValue::Bool(_)
            | FieldValue::Signed(_)
            | FieldValue::Unsigned(_)
            | FieldValue::Float(_)
            | FieldValue::List(_) => None,
        }
    }
}

/// Guesses the name of the Deployment, DaemonSet, StatefulSet, Job or CronJob that created the pod.
pub(super) fn workload(pod: &str) -> &str {
    without_random_suffix(pod).unwrap_or_else(|| match pod.rsplit_once('-') {
        Some((name, end))
            if !name.is_empty() && (is_random(end) || (end.len() <= 4 && is_number(end))) =>
        {
            name
        }
        Some(_) | None => pod,
    })
}

/// Removes the generated suffix from the name of a pod of a Deployment or CronJob. The suffix is
/// the hash of the pod template or the scheduled minute, followed by five random characters. No
/// other name looks like that.
pub(super) fn without_random_suffix(pod: &str) -> Option<&str> {
    let (name, _) = pod.rsplit_once('-').filter(|(_, end)| is_random(end))?;
    let (owner, generation) = name.rsplit_once('-')?;
    let is_hash = matches!(generation.len(), 6..=10) && consists_of(generation, TEMPLATE_HASH);
    let is_minute = matches!(generation.len(), 8..=10) && is_number(generation);
    (!owner.is_empty() && (is_hash || is_minute)).then_some(owner)
}

/// Whether the end of a name can be the five random characters that Kubernetes appends. Five digits
/// are more likely a number that a person chose.
fn is_random(end: &str) -> bool {
    end.len() == 5 && consists_of(end, RANDOM) && !is_number(end)
}

fn consists_of(text: &str, characters: &str) -> bool {
    text.chars().all(|character| characters.contains(character))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether Docker or Podman has generated the name of a container.
fn is_generated(container: &str) -> bool {
    let words = container
        .trim_end_matches(|character: char| character.is_ascii_digit())
        .split_once('_');
    words.is_some_and(|(adjective, name)| {
        name.bytes().all(|byte| byte.is_ascii_lowercase())
            && ADJECTIVES
                .split_whitespace()
                .any(|known| known == adjective)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_of_a_workload_have_its_name() {
        for (pod, owner) in [
            ("nginx-676b6c5bbc-4xc6t", "nginx"),
            ("falco-k8saudit-eks-96d7f6f99-vwjgc", "falco-k8saudit-eks"),
            ("node-exporter-x7k2p", "node-exporter"),
            ("backup-28391040-x7k2p", "backup"),
            ("postgres-0", "postgres"),
            ("postgres-12", "postgres"),
            ("postgres", "postgres"),
            ("my-mysql", "my-mysql"),
            ("web-proxy", "web-proxy"),
            ("shop-a", "shop-a"),
        ] {
            assert_eq!(workload(pod), owner, "{pod}");
        }
    }
}
