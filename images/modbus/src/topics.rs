//! The topics of readings, commands and results.

use mqtt_client::settings::{self, Error, Variables};

const DEVICE: &str = "{device}";

/// The last level of a command's topic, in the topic of its result.
const REQUEST: &str = "{request}";

/// Templates in which only [`DEVICE`] and [`REQUEST`] remain to be replaced.
pub(crate) struct Topics {
    reading: String,
    command: String,
    result: String,
}

/// The information in the topic of a command.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Route<'a> {
    pub(crate) device: Option<&'a str>,
    pub(crate) request: &'a str,
}

impl Topics {
    pub(crate) fn from_variables(variables: Variables<'_>, node: Option<&str>) -> Result<Self, Error> {
        let prefix = settings::topic_prefix(variables, "MQTT_TOPIC_PREFIX", "modbus")?;
        let template = |name, default, expected, is_valid: fn(&str) -> bool| {
            let text = settings::get(variables, name, default).replace("{node}", node.unwrap_or("{node}"));
            let is_valid = text.len() <= 512 && is_valid(&text.replace("{prefix}", "p"));
            is_valid.then(|| text.replace("{prefix}", &prefix)).ok_or(Error { name, expected })
        };

        let topics = Self {
            reading: template(
                "MQTT_TOPIC",
                "{prefix}/{device}",
                "a topic of at most 512 bytes, which may contain {prefix}, {device} and, with NODE_NAME, {node}",
                |text| is_literal(&text.replace(DEVICE, "")),
            )?,
            command: template(
                "MQTT_COMMAND_TOPIC",
                "{prefix}/{device}/set",
                "a filter of at most 512 bytes, which may contain {prefix}, a level {device} and, with NODE_NAME, {node}",
                |text| {
                    let mut levels = text.strip_suffix("/#").unwrap_or(text).split('/');
                    levels.all(|level| matches!(level, "+" | DEVICE) || is_literal(level))
                },
            )?,
            result: template(
                "MQTT_RESULT_TOPIC",
                "{prefix}/{device}/result",
                "a topic of at most 512 bytes, which may contain {prefix}, {device}, {request} and, with NODE_NAME, {node}",
                |text| is_literal(&text.replace(DEVICE, "").replace(REQUEST, "")),
            )?,
        };

        // Each result would be rejected as a command, which causes another result.
        if topics.route(&topics.result).is_some() || topics.route(&topics.reading).is_some() {
            return Err(Error { name: "MQTT_COMMAND_TOPIC", expected: "a filter that matches no reading or result" });
        }
        Ok(topics)
    }

    /// Returns advice if Kubernetes has left a reference in the readings' topic, which a broker may silently deny.
    pub(crate) fn advice(&self) -> Option<String> {
        let remedy = "define it before MQTT_TOPIC_PREFIX and MQTT_TOPIC in the container's env";
        self.reading
            .contains("$(")
            .then(|| format!("the topic {} refers to an unknown variable; {remedy}", self.reading))
    }

    pub(crate) fn reading(&self, device: &str) -> String {
        self.reading.replace(DEVICE, device)
    }

    pub(crate) fn result(&self, device: &str, request: &str) -> String {
        self.result.replace(DEVICE, device).replace(REQUEST, request)
    }

    pub(crate) fn command_filter(&self) -> String {
        self.command.replace(DEVICE, "+")
    }

    /// Returns `None` unless `topic` is that of a command.
    pub(crate) fn route<'a>(&self, topic: &'a str) -> Option<Route<'a>> {
        let mut route = Route { device: None, request: topic.rsplit('/').next()? };
        let mut levels = topic.split('/');
        for pattern in self.command.split('/') {
            match (pattern, levels.next()) {
                ("#", _) => return Some(route),
                (DEVICE, Some(level)) => route.device = Some(level),
                (_, Some(level)) if pattern == "+" || pattern == level => {}
                _ => return None,
            }
        }
        levels.next().is_none().then_some(route)
    }
}

fn is_literal(text: &str) -> bool {
    !text.contains(|c: char| c.is_control() || "+#{}".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(name: &str, value: &str) -> Topics {
        Topics::from_variables(&|wanted| (wanted == name).then(|| value.to_owned()), Some("gw")).unwrap()
    }

    #[test]
    fn unexpanded_reference_is_named() {
        assert!(topics("MQTT_TOPIC_PREFIX", "plant/$(NODE)").advice().unwrap().contains("plant/$(NODE)/{device}"));
        assert_eq!(topics("MQTT_TOPIC_PREFIX", "$aws/rules").advice(), None);
    }

    #[test]
    fn templates_expand_and_match() {
        assert_eq!(topics("MQTT_TOPIC", "devices/{node}/events/d={device}").reading("m"), "devices/gw/events/d=m");
        assert_eq!(topics("MQTT_RESULT_TOPIC", "response/{request}").result("m", "7"), "response/7");
        assert_eq!(topics("MQTT_COMMAND_TOPIC", "in/#").route("in/a/7"), Some(Route { device: None, request: "7" }));

        let prefixed = topics("MQTT_TOPIC_PREFIX", "a/{b}");
        assert_eq!(prefixed.command_filter(), "a/{b}/+/set");
        assert_eq!(prefixed.route("a/{b}/m/set"), Some(Route { device: Some("m"), request: "set" }));
        assert_eq!(prefixed.route("a/{b}/m/set/more"), None);
    }
}
