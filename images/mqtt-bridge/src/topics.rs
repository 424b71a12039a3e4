//! Translates between the topics of the node and those of the broker.

use mqtt_proto::{TopicFilter, TopicName};

use crate::message::{is_portable_topic, matches, matches_any};

/// A rule of `MQTT_MAP_OUT` or `MQTT_MAP_IN`.
pub(crate) struct Mapping {
    filter: TopicFilter,
    /// The new topic, as pieces of text that are each followed by the wildcard with this index.
    template: Vec<(String, Option<usize>)>,
}

impl Mapping {
    pub(crate) fn new(filter: TopicFilter, target: &str) -> Result<Self, String> {
        if !is_portable_topic(target) || target.contains(['+', '#']) {
            return Err(format!("{target:?} is not a valid topic; use a rule such as \"meters/# -> site/{{1}}\""));
        }

        let wildcards = filter.matches(['+', '#']).count();
        let mut template = Vec::new();
        let mut rest = target;
        while let Some((text, reference)) = rest.split_once('{') {
            let parsed =
                reference.split_once('}').and_then(|(number, rest)| Some((number.parse::<usize>().ok()?, rest)));
            let Some((number, after)) = parsed.filter(|(number, _)| (1..=wildcards).contains(number)) else {
                return Err(format!("{target:?} refers to a wildcard that {filter} lacks; {{1}} is the first + or #"));
            };
            template.push((text.into(), Some(number - 1)));
            rest = after;
        }

        template.push((rest.into(), None));
        Ok(Self { filter, template })
    }

    fn apply(&self, topic: &str) -> Option<String> {
        if !matches(&self.filter, topic) {
            return None;
        }

        let levels = topic.splitn(self.filter.split('/').count(), '/');
        let wildcards = self.filter.split('/').zip(levels).filter(|(pattern, _)| matches!(*pattern, "+" | "#"));
        let captures = Vec::from_iter(wildcards.map(|(_, level)| level));

        let mut result = String::new();
        for (text, index) in &self.template {
            match index.map_or(Some(&""), |index| captures.get(index)) {
                Some(capture) => result.extend([text.as_str(), capture]),
                // `a/#` also matches `a`.
                None => result += text.strip_suffix('/').unwrap_or(text),
            }
        }
        Some(result)
    }

    /// Returns a filter that matches every result of the rule.
    fn results(&self) -> String {
        match &self.template[0] {
            (text, None) => text.clone(),
            (text, Some(_)) => format!("{}#", text.trim_end_matches(|c| c != '/')),
        }
    }
}

/// The topics that cross the bridge. The queue has local names, so a corrected mapping also applies to the backlog.
pub(crate) struct Topics {
    pub(crate) forward: Vec<TopicFilter>,
    pub(crate) subscribe: Vec<TopicFilter>,
    /// Empty, or ending in a slash.
    pub(crate) prefix: String,
    pub(crate) outbound: Vec<Mapping>,
    pub(crate) inbound: Vec<Mapping>,
}

impl Topics {
    pub(crate) fn is_forwarded(&self, topic: &str) -> bool {
        matches_any(&self.forward, topic) || self.outbound.iter().any(|rule| matches(&rule.filter, topic))
    }

    /// Returns whether a message from the broker can match a local topic or filter.
    pub(crate) fn is_inbound(&self, filter: &str) -> bool {
        matches_any(&self.subscribe, filter) || self.inbound.iter().any(|rule| matches(&rule.results(), filter))
    }

    /// Returns the filters to which the bridge subscribes at the broker.
    pub(crate) fn remote_filters(&self) -> Vec<TopicFilter> {
        let prefixed = self.subscribe.iter().filter_map(|filter| self.add_prefix(filter).as_str().try_into().ok());
        let mut filters = Vec::new();
        for filter in prefixed.chain(self.inbound.iter().map(|rule| rule.filter.clone())) {
            if !filters.contains(&filter) {
                filters.push(filter);
            }
        }
        filters
    }

    /// Returns the broker's name for a topic, unless that is empty or too long.
    pub(crate) fn to_remote(&self, topic: &str) -> Option<TopicName> {
        name(&self.outbound.iter().find_map(|rule| rule.apply(topic)).unwrap_or_else(|| self.add_prefix(topic)))
    }

    /// Returns the local name for a topic of the broker, if the bridge subscribes to it.
    pub(crate) fn to_local(&self, topic: &str) -> Option<TopicName> {
        if let Some(mapped) = self.inbound.iter().find_map(|rule| rule.apply(topic)) {
            return name(&mapped);
        }

        let local = topic.strip_prefix(&self.prefix).or(topic.starts_with('$').then_some(topic))?;
        name(local).filter(|local| matches_any(&self.subscribe, local))
    }

    fn add_prefix(&self, topic: &str) -> String {
        if topic.starts_with('$') { topic.into() } else { format!("{}{topic}", self.prefix) }
    }
}

fn name(text: &str) -> Option<TopicName> {
    text.try_into().ok().filter(|_| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use crate::simulation::rig::settings;

    #[test]
    fn rules_take_precedence_over_the_prefix() {
        let variables = [
            ("MQTT_REMOTE_PREFIX", "sites/7/"),
            ("MQTT_SUBSCRIBE", "cmd/#, $aws/x"),
            ("MQTT_MAP_OUT", "m/+/# -> events/unit={1}/{2}\n$a -> b"),
            ("MQTT_MAP_IN", "rpc/+ -> set/{1}"),
        ];
        let topics = settings(&variables).unwrap().topics;

        for (local, remote) in
            [("m/a/b/c", "events/unit=a/b/c"), ("m/a", "events/unit=a"), ("x", "sites/7/x"), ("$x", "$x"), ("$a", "b")]
        {
            assert_eq!(topics.to_remote(local).as_deref(), Some(remote));
        }
        for (remote, local) in
            [("sites/7/cmd/a", Some("cmd/a")), ("cmd/a", None), ("$aws/x", Some("$aws/x")), ("rpc/1", Some("set/1"))]
        {
            assert_eq!(topics.to_local(remote).as_deref(), local);
        }

        let filters = Vec::from_iter(topics.remote_filters().iter().map(ToString::to_string));
        assert_eq!(filters, ["sites/7/cmd/#", "$aws/x", "rpc/+"]);
        assert!(topics.is_forwarded("$a") && topics.is_inbound("set/1") && !topics.is_inbound("rpc/1"));
        assert_eq!(topics.to_remote(&"x".repeat(65_535)), None);
    }
}
