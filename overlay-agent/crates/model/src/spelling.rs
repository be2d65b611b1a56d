//! What a misspelt option or label, or key or peer of a rule, was meant to be.

use std::collections::BTreeMap;

use strsim::osa_distance;

use super::policy::Direction;

/// Words of the grammar, each with others that people try.
const PEERS: [(&str, &[&str]); 6] = [
    (
        "any",
        &[
            "all",
            "anyone",
            "anywhere",
            "everybody",
            "everyone",
            "everything",
        ],
    ),
    ("host", &["localhost", "node"]),
    (
        "internet",
        &["external", "outside", "public", "wan", "world"],
    ),
    ("none", &["deny", "nobody", "nothing"]),
    ("private", &["internal", "lan", "local"]),
    ("stack", &["project"]),
];

/// All labels that users put on services and containers.
pub const LABELS: [&str; 10] = [
    Direction::From.label(),
    Direction::To.label(),
    crate::policy::GROUP,
    "overlay.publish",
    "overlay.service",
    "overlay.balance",
    "overlay.vip",
    "overlay.drain",
    "overlay.dsr",
    "overlay.source-check",
];

/// Gives a network's rules the keys of options if they have those of labels, among its options or its labels.
pub fn adopt_labels(options: &mut BTreeMap<String, String>, labels: &mut BTreeMap<String, String>) {
    for direction in Direction::BOTH {
        let lists = [
            options.remove(direction.label()),
            labels.remove(direction.label()),
        ];
        if let Some(list) = lists.into_iter().flatten().next() {
            options.entry(direction.key().to_owned()).or_insert(list);
        }
    }
}

/// The list that a key looks like, with or without the prefix of labels.
pub fn likely_key(key: &str) -> Option<Direction> {
    let key = letters(key);
    let is_like = |direction: &Direction| {
        [direction.key(), direction.label()]
            .into_iter()
            .any(|it| is_near(&key, &letters(it)))
    };
    Direction::BOTH.into_iter().find(is_like)
}

/// The label among [`LABELS`] that a key is, or looks like. People also try the driver's name as the prefix.
pub fn likely_label(key: &str) -> Option<&'static str> {
    let typed = letters(key).replace("ebpf", "");
    let near = LABELS
        .into_iter()
        .filter(|label| is_near(&typed, &letters(label)));
    near.min_by_key(|label| osa_distance(&typed, &letters(label)))
        .or_else(|| likely_key(key).map(Direction::label))
}

fn letters(text: &str) -> String {
    text.to_ascii_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "")
}

/// The option that a name looks like. Only what follows the last dot counts.
pub fn likely_option<'a>(
    name: &str,
    options: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let last = |text: &str| text.rsplit('.').next().unwrap_or(text).to_ascii_lowercase();
    let name = last(name);
    options.into_iter().find(|option| {
        let word = last(option);
        is_near(&name, &word)
            || word
                .strip_suffix("ed")
                .is_some_and(|stem| name.starts_with(stem))
    })
}

/// The word or the service that a name was meant to be, if it names nothing.
pub fn likely_peer<'a>(name: &str, services: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = name.to_ascii_lowercase();
    let by_meaning = PEERS
        .iter()
        .find(|(word, others)| *word == name || others.contains(&name.as_str()));
    let words = PEERS.iter().map(|(word, _)| *word).chain(services);
    by_meaning
        .map(|(word, _)| *word)
        .or_else(|| likely_word(&name, words))
}

/// The one of these words that a text looks like.
pub fn likely_word<'a>(typed: &str, words: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let typed = typed.to_ascii_lowercase();
    words.into_iter().find(|word| is_near(&typed, word))
}

/// Short words have too many neighbours, so only swapped letters count there. Names that differ in a number belong to a series.
fn is_near(typed: &str, word: &str) -> bool {
    let stem = |text| str::trim_end_matches(text, |c: char| c.is_ascii_digit());
    let is_shuffled = word.len() > 2
        && typed.len() == word.len()
        && word
            .chars()
            .all(|it| typed.matches(it).count() == word.matches(it).count());
    let slips = (word.len().min(10) / 5).max(is_shuffled.into());
    typed.len().abs_diff(word.len()) <= slips
        && osa_distance(typed, word) <= slips
        && (typed == word || stem(typed) != stem(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_misses_are_found_and_other_words_are_not() {
        for key in [
            "allow_to",
            "allowTo",
            "overlay.allow_to",
            "overlay-allow-to",
            "alow-to",
        ] {
            assert_eq!(likely_key(key), Some(Direction::To), "{key}");
        }
        assert_eq!(likely_key("allow-form"), Some(Direction::From));
        for key in ["com.example.allow-to", "allow", "encrypted"] {
            assert_eq!(likely_key(key), None, "{key}");
        }
        for (key, label) in [
            ("overlay-publish", Some("overlay.publish")),
            ("Overlay.Publish", Some("overlay.publish")),
            ("ovelay.vip", Some("overlay.vip")),
            ("overlay-ebpf.allow-from", Some("overlay.allow-from")),
            ("allow-to", Some("overlay.allow-to")),
            ("publish", None),
            ("overlay.owner", None),
            ("com.docker.compose.service", None),
        ] {
            assert_eq!(likely_label(key), label, "{key}");
        }
        assert_eq!(likely_peer("wbe", ["web"]), Some("web"));
        assert_eq!(likely_peer("app", ["api"]), None);
        assert_eq!(likely_peer("api", ["app"]), None);
        let peers = ["Internet", "intenet", "all", "postgress", "worker2", "dc"];
        assert_eq!(
            peers.map(|name| likely_peer(name, ["postgres", "worker1", "db"])),
            [
                Some("internet"),
                Some("internet"),
                Some("any"),
                Some("postgres"),
                None,
                None
            ]
        );
    }
}
