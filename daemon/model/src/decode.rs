//! Decoding of JSON, YAML and protobuf request bodies.

use super::status::ApiError;
use super::typing::Typing;
use super::{protobuf, strict};
use serde_json::Value;

pub use crate::format::BODY_BYTES;

const ACCEPTED: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";

/// A body that was read as an object.
#[derive(Clone, Debug, Default)]
pub struct Decoded {
    /// The parsed body.
    pub value: Value,
    /// Paths of fields that stood there twice.
    pub twice: Vec<String>,
}

/// Decodes by media type; with none, JSON is assumed, as Kubernetes does.
pub fn decode(media: &str, bytes: &[u8], typing: Typing<'_>) -> Result<Decoded, ApiError> {
    let unreadable =
        |error: String| ApiError::bad_request(format!("the request body cannot be read: {error}"));
    let (value, twice) = match media {
        "" | "application/json" => strict::from_json(bytes).map_err(unreadable)?,
        "application/yaml" | "application/x-yaml" | "text/yaml" => {
            let (mut value, twice, words) = strict::from_yaml(bytes).map_err(unreadable)?;
            typing.settle(&words, &mut value);
            (value, twice)
        }
        "application/vnd.kubernetes.protobuf" => {
            let value = protobuf::decode(bytes).map_err(|error| match error {
                protobuf::ProtobufError::UnknownKind(_) => {
                    ApiError::new(415, "UnsupportedMediaType", error.to_string())
                }
                error => unreadable(error.to_string()),
            })?;
            (value, Vec::new())
        }
        other => return Err(ApiError::unsupported_media_type(other, ACCEPTED)),
    };
    Ok(Decoded { value, twice })
}
