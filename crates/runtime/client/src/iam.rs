//! Calls the actions of IAM, with the access key of an [`S3`] client and in its account.

use std::collections::BTreeMap;

use ::http::Method;
use percent_encoding::percent_decode_str;
use quick_xml::events::Event;

use crate::error::{ErrorCode, NativeError};
use crate::s3::{S3, S3Path};

/// The deepest nesting of elements in a response. Those of IAM have seven levels.
const MAX_DEPTH: usize = 32;

/// Names and values of parameters.
pub type Pairs<'a> = &'a [(&'a str, &'a str)];

/// An element of a response.
#[derive(Clone, Default)]
pub struct Node {
    /// Its content, if it has no children.
    pub text: String,
    children: BTreeMap<String, Vec<Node>>,
}

impl S3 {
    /// Calls an action, and returns its result.
    pub async fn iam(&self, action: &str, pairs: Pairs<'_>) -> Result<Node, NativeError> {
        let form = serde_urlencoded::to_string([&[("Action", action)], pairs].concat());
        let form = form.expect("pairs of texts are a form");
        let sending = self.send_signed_document(Method::POST, S3Path::default(), form.into());
        let response = sending.await?;

        let name = format!("{action}Response");
        let document = Node::parse(&response).filter(|root| root.children.contains_key(&name));
        let document = document.ok_or_else(|| NativeError::Broken {
            address: self.address().into(),
            reason: format!("expected the document {name}"),
        })?;
        let result = document.child(&name).child(&format!("{action}Result"));
        Ok(result.clone())
    }

    /// Like `iam`, but returns `None` if the user, role or other entity that the action names does
    /// not exist.
    pub async fn iam_find(
        &self,
        action: &str,
        pairs: Pairs<'_>,
    ) -> Result<Option<Node>, NativeError> {
        match self.iam(action, pairs).await {
            Err(error) if error.code() == Some(&ErrorCode::NoSuchEntity) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Calls a listing action, and returns the members of the list `name` from all pages. The
    /// result is empty if the user, group or role that the action names does not exist.
    pub async fn iam_list(
        &self,
        action: &str,
        pairs: Pairs<'_>,
        name: &str,
    ) -> Result<Vec<Node>, NativeError> {
        let mut all = Vec::new();
        let mut marker = String::new();
        loop {
            let pairs = [pairs, &[("MaxItems", "1000"), ("Marker", &marker)]].concat();
            let page = self.iam_find(action, &pairs).await?.unwrap_or_default();
            all.extend_from_slice(page.members(name));
            marker = page.get("Marker").into();
            if marker.is_empty() {
                return Ok(all);
            }
        }
    }
}

impl Node {
    /// Returns the first child with a name, or an empty one.
    pub fn child(&self, name: &str) -> &Node {
        static EMPTY: Node = Node {
            text: String::new(),
            children: BTreeMap::new(),
        };
        self.children
            .get(name)
            .and_then(|all| all.first())
            .unwrap_or(&EMPTY)
    }

    /// Returns the text of a child.
    pub fn get(&self, name: &str) -> &str {
        &self.child(name).text
    }

    /// Returns the policy in a child. IAM sends them percent-encoded.
    pub fn policy(&self, name: &str) -> String {
        let decoded = percent_decode_str(self.get(name)).decode_utf8_lossy();
        decoded.into_owned()
    }

    /// Returns the members of a list.
    pub fn members(&self, name: &str) -> &[Node] {
        self.child(name)
            .children
            .get("member")
            .map_or(&[], |all| all)
    }

    /// Returns a node whose child is the root of a document.
    fn parse(document: &[u8]) -> Option<Self> {
        let mut reader = quick_xml::Reader::from_str(std::str::from_utf8(document).ok()?);
        reader.config_mut().expand_empty_elements = true;
        let mut open = vec![Self::default()];
        loop {
            match reader.read_event().ok()? {
                Event::Start(_) if open.len() > MAX_DEPTH => return None,
                Event::Start(_) => open.push(Self::default()),
                Event::End(end) => {
                    let name = end.local_name().into_inner().to_owned();
                    let node = open.pop()?;
                    let siblings = open.last_mut()?.children.entry(name).or_default();
                    siblings.push(node);
                }
                Event::Text(text) => open.last_mut()?.text += &text.into_inner(),
                Event::GeneralRef(name) => {
                    let escaped = format!("&{};", name.into_inner());
                    open.last_mut()?.text += &quick_xml::escape::unescape(&escaped).ok()?;
                }
                Event::Eof => return open.pop().filter(|_| open.is_empty()),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_read_whole_or_refused() {
        let text = "<A><L><member><N>a &amp; &#98;</N></member><member/></L><P>%7B%7D</P></A>";
        let document = Node::parse(text.as_bytes()).unwrap();
        let root = document.child("A");
        let names: Vec<_> = root
            .members("L")
            .iter()
            .map(|member| member.get("N"))
            .collect();
        assert_eq!(names, ["a & b", ""]);
        assert_eq!(root.policy("P"), "{}");
        assert!(Node::parse(&text.as_bytes()[..text.len() - 4]).is_none());
    }
}
