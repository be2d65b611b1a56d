//! What belongs to each half of a network's migration. Pure.

use super::route::{Route, temporary_name};
use crate::member::migration::{End, Leg};

impl Route {
    /// The half that is under way, or comes first.
    pub(super) fn leg(&self) -> Leg {
        let [named, temporary] = [
            (&self.named, self.name().to_owned()),
            (&self.temporary, self.temporary_name()),
        ]
        .map(|(network, name)| End {
            id: network.as_ref().map(|it| it.id.clone()).unwrap_or_default(),
            name,
        });
        let is_first = !self.has_final_network();
        let (source, destination) = if is_first {
            (named, temporary)
        } else {
            (temporary, named)
        };
        Leg {
            source,
            destination,
            is_first,
            has_traefik: false,
        }
    }
}

impl Leg {
    /// Whether it leads between a network and its temporary one, which only Docker's managers can create. A worker can send gossip
    /// in a manager's name, and must not move containers to networks of its choice.
    pub(super) fn is_genuine(&self) -> bool {
        let (source, destination) = (&self.source.name, &self.destination.name);
        temporary_name(source) == *destination || temporary_name(destination) == *source
    }

    pub(super) fn ids(&self) -> [&str; 2] {
        [&self.source.id, &self.destination.id]
    }

    /// The aliases on the destination, of a service or a container with these on the source. Names such as `db.NETWORK` go on
    /// resolving while no network is called so.
    pub(super) fn aliases(&self, name: &str, present: &[String]) -> Vec<String> {
        let network = if self.is_first {
            &self.source.name
        } else {
            &self.destination.name
        };
        let names = present.iter().map(String::as_str).chain([name]);
        let qualified: Vec<String> = names.map(|it| format!("{it}.{network}")).collect();
        let mut aliases = present.to_vec();
        if self.is_first {
            aliases.extend(qualified);
        } else {
            // Only the last of two equal ones was added.
            for added in qualified {
                if let Some(at) = aliases.iter().rposition(|it| *it == added) {
                    aliases.remove(at);
                }
            }
        }
        aliases
    }
}

/// Whether an image is Traefik's, from whichever registry.
pub(super) fn is_traefik(image: &str) -> bool {
    let repository = image.split('@').next().and_then(|it| it.rsplit('/').next());
    repository.is_some_and(|it| it.starts_with("traefik"))
}
