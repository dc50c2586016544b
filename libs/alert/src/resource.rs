//! Determines an alert's resource: the workload, container or host where the alert happened.

use super::{Alert, FieldValue, with_cluster};

/// The alphabet for names that Kubernetes generates. It omits vowels to avoid forming words.
const RANDOM_ALPHABET: &str = "bcdfghjklmnpqrstvwxz2456789";

/// The alphabet for the hash that a Deployment appends to its ReplicaSet names.
const TEMPLATE_HASH_ALPHABET: &str = "456789bcdf";

/// The adjectives that Docker and Podman use in generated container names, such as `happy_turing2`.
const ADJECTIVES: &str = "admiring adoring affectionate agitated amazing angry awesome beautiful blissful bold boring brave \
    busy charming clever compassionate competent condescending confident cool cranky crazy dazzling determined distracted \
    dreamy eager ecstatic elastic elated elegant eloquent epic exciting fervent festive flamboyant focused friendly frosty \
    funny gallant gifted goofy gracious great happy hardcore heuristic hopeful hungry infallible inspiring intelligent \
    interesting jolly jovial keen kind laughing loving lucid magical modest musing mystifying naughty nervous nice nifty \
    nostalgic objective optimistic peaceful pedantic pensive practical priceless quirky quizzical recursing relaxed reverent \
    romantic sad serene sharp silly sleepy stoic strange stupefied suspicious sweet tender thirsty trusting unruffled upbeat \
    vibrant vigilant vigorous wizardly wonderful xenodochial youthful zealous zen";

impl Alert {
    /// Returns the resource: a pod's workload (shared by all replicas), a container on a host, or a
    /// host.
    ///
    /// Numbers in container names are kept, so `app-1` and `app-2` are different resources. They
    /// could be Docker Compose replicas, but they could also serve different customers.
    pub(super) fn resource(&self, sender: &str) -> String {
        if let Some((namespace, pod)) = self.pod() {
            let workload = self
                .text("k8smeta.workload.name")
                .or_else(|| self.text("k8smeta.deployment.name"));
            let workload = workload.unwrap_or_else(|| infer_workload(pod));
            return with_cluster(&format!("{namespace}/{workload}"), self.cluster());
        }

        let host = self.host(sender);
        match self.container() {
            Some(container) => format!("{container} on {host}"),
            None => host,
        }
    }

    /// Returns the user-assigned container name, falling back to the image and then the ID.
    pub fn container(&self) -> Option<&str> {
        let assigned_name = self
            .text("container.name")
            .filter(|name| !is_generated(name));
        let container = assigned_name
            .or_else(|| self.text("container.image.repository"))
            .or_else(|| self.text("container.id"));
        container.filter(|container| *container != "host")
    }

    /// Returns the pod's namespace and name, if both are known.
    pub fn pod(&self) -> Option<(&str, &str)> {
        Some((
            self.first_text(&["k8s.ns.name", "k8smeta.ns.name"])?,
            self.first_text(&["k8s.pod.name", "k8smeta.pod.name"])?,
        ))
    }

    /// Returns the first available [string value](Self::text) among the given fields.
    pub fn first_text(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.text(name))
    }

    /// Returns the hostname, followed by `sender` if the two differ. `sender` is the name of the
    /// agent or client that delivered the alert. It's included because hostnames aren't unique.
    pub(super) fn host(&self, sender: &str) -> String {
        let hostname = &*self.hostname;
        match sender.strip_prefix(hostname) {
            // The sender name is enough if it matches the hostname (ignoring any domain) or the
            // alert has no hostname.
            Some(rest) if hostname.is_empty() || rest.is_empty() || rest.starts_with('.') => {
                sender.to_owned()
            }
            _ if sender.is_empty() => hostname.to_owned(),
            _ => format!("{hostname} ({sender})"),
        }
    }

    /// Returns a string field's value, unless it is empty or `<NA>`.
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
pub(super) fn infer_workload(pod: &str) -> &str {
    without_random_suffix(pod).unwrap_or_else(|| match pod.rsplit_once('-') {
        Some((name, suffix))
            if !name.is_empty()
                && (is_random(suffix) || (suffix.len() <= 4 && is_number(suffix))) =>
        {
            name
        }
        Some(_) | None => pod,
    })
}

/// Strips the generated suffix from a Deployment or CronJob pod name, or returns `None` if there
/// isn't one. The suffix has two parts: the pod template hash (Deployment) or scheduled time in
/// minutes (CronJob), and then five random characters. Other names are unlikely to match this
/// pattern.
pub(super) fn without_random_suffix(pod: &str) -> Option<&str> {
    let (name, _) = pod
        .rsplit_once('-')
        .filter(|(_, suffix)| is_random(suffix))?;
    let (workload, hash_or_time) = name.rsplit_once('-')?;
    let is_hash =
        matches!(hash_or_time.len(), 6..=10) && consists_of(hash_or_time, TEMPLATE_HASH_ALPHABET);
    let is_scheduled_time = matches!(hash_or_time.len(), 8..=10) && is_number(hash_or_time);
    (!workload.is_empty() && (is_hash || is_scheduled_time)).then_some(workload)
}

/// Returns whether `suffix` could be the five random characters that Kubernetes appends. An
/// all-digit suffix was more likely chosen by a person.
fn is_random(suffix: &str) -> bool {
    suffix.len() == 5 && consists_of(suffix, RANDOM_ALPHABET) && !is_number(suffix)
}

fn consists_of(text: &str, characters: &str) -> bool {
    text.chars().all(|character| characters.contains(character))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether a container name was generated by Docker or Podman.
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
    fn infers_workload_from_pod_name() {
        for (pod, workload) in [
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
            assert_eq!(infer_workload(pod), workload, "{pod}");
        }
    }
}
