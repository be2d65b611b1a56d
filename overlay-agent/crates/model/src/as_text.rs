//! Values that serde reads and writes as text.

/// Implements what `#[serde(try_from = "String", into = "String")]` needs, with `FromStr` and `Display`.
#[macro_export]
macro_rules! as_text {
    ($name:ty) => {
        impl TryFrom<String> for $name {
            type Error = <Self as std::str::FromStr>::Err;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }
    };
}
