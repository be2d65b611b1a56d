//! The trait that every API request implements.

use reqwest::Method;
use serde::{Serialize, de::DeserializeOwned};

use super::list::Listed;

/// A request with its HTTP method, path and reply type.
///
/// Without a body, the fields are the query. The object that the request is about, if there is one, stands in the path:
/// serde skips that field, and [`Self::name`] returns it.
pub trait Call: Listed + Serialize + DeserializeOwned + Send + 'static {
    /// GET, POST or DELETE.
    const METHOD: Method;
    /// The path, with `{name}` for the object.
    const PATH: &'static str;
    /// If the fields are sent as a JSON body: the request's purpose, for error messages.
    const BODY: Option<&'static str> = None;
    /// Maximum body size, bytes.
    const MAX_BODY: usize = 2 << 20;
    type Reply: Serialize + DeserializeOwned + Send;

    /// The object in the path.
    fn name(&mut self) -> Option<&mut String> {
        None
    }
}
