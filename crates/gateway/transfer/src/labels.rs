//! The tags and the user metadata of an object, as a list with `metadata=true` shows them.

use s3_wire::error::Result as Parsed;
use s3_wire::query::pairs;
use s3_wire::xml::Element;

use crate::headers::text_of;

/// The beginning of the name of each header with user metadata.
const USER_METADATA: &str = "x-amz-meta-";

/// The names and values by which a search selects an object. `None` means that the store has hidden
/// them from the caller, which is not the same as having none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs)]
pub struct Labels {
    pub tags: Option<Vec<(String, String)>>,
    /// The user metadata without `x-amz-meta-`, and the other headers, such as `content-type`. The
    /// names are in lowercase. A value in the encoded words of RFC 2047 also appears decoded.
    pub metadata: Option<Vec<(String, String)>>,
}

impl Labels {
    /// Returns the labels in an entry of a list.
    pub(crate) fn in_list(entry: &Element<'_>) -> Parsed<Self> {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let tags = entry.text_of("UserTags")?.map(|query| {
            pairs(query)
                .map(|(name, value)| (text(name), text(value)))
                .collect()
        });

        let is_hidden = entry.flag("KvfsMetadataHidden")?;
        let headers = entry.child("UserMetadata")?.filter(|_| !is_hidden);
        let metadata = headers.map(|headers| {
            let mut labels = Vec::new();
            for header in &headers.children {
                let name = header.name.to_ascii_lowercase();
                let name = name.strip_prefix(USER_METADATA).unwrap_or(&name);
                let decoded = text_of(header.text.as_bytes());
                if decoded != header.text {
                    labels.push((name.to_string(), decoded));
                }
                labels.push((name.to_string(), header.text.to_string()));
            }
            labels
        });
        Ok(Self { tags, metadata })
    }
}
