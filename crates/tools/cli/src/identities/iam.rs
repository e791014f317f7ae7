//! A client for the IAM API of the store.

pub(crate) mod rights;

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use client::s3::S3Path;
use client::{ErrorCode, NativeError, S3};
use http::{HeaderMap, Method};
use s3::wire::query::{decode, encode};
use s3::wire::xml::Element;

/// Names and values of parameters.
pub(crate) type Pairs<'a> = &'a [(&'a str, &'a str)];

/// Calls actions with the caller's access key, in the caller's account.
pub(crate) struct Iam {
    pub s3: S3,
    /// Whether [`Self::change`] only takes notes.
    pub is_dry_run: bool,
    /// The changes that were made, or would be.
    pub changes: Vec<String>,
}

/// An element of a response.
#[derive(Clone, Default)]
pub(crate) struct Node {
    pub text: String,
    children: BTreeMap<String, Vec<Node>>,
}

impl Iam {
    pub fn new(s3: S3) -> Self {
        Self {
            s3,
            is_dry_run: false,
            changes: Vec::new(),
        }
    }

    /// Calls an action, and returns its result.
    pub async fn call(&self, action: &str, pairs: Pairs<'_>) -> Result<Node> {
        let pairs = pairs
            .iter()
            .map(|(name, value)| format!("&{name}={}", encode(value.as_bytes())));
        let form = format!("Action={action}{}", pairs.collect::<String>());
        let asked = self
            .s3
            .send_request(Method::POST, S3Path::default(), HeaderMap::new(), form);
        let (_, response) = asked.await?;
        let root = Element::parse(&response, &format!("{action}Response"));
        let root = Node::of(&root.with_context(|| format!("reading the response to {action}"))?);
        Ok(root.child(&format!("{action}Result")).clone())
    }

    /// Calls an action that reads something. Returns `None` if that does not exist.
    pub async fn find(&self, action: &str, pairs: Pairs<'_>) -> Result<Option<Node>> {
        match self.call(action, pairs).await {
            Err(error) if has_code(&error, ErrorCode::NoSuchEntity) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the members of the list `name` in all pages. Empty if its owner does not exist.
    pub async fn list(&self, action: &str, pairs: Pairs<'_>, name: &str) -> Result<Vec<Node>> {
        let (mut all, mut marker) = (Vec::new(), String::new());
        loop {
            let pairs = [pairs, &[("MaxItems", "1000"), ("Marker", &marker)]].concat();
            let page = self.find(action, &pairs).await?.unwrap_or_default();
            all.extend_from_slice(page.members(name));
            marker = page.get("Marker").into();
            if marker.is_empty() {
                return Ok(all);
            }
        }
    }

    /// Notes a change, and makes it unless this is a dry run.
    pub async fn change(&mut self, what: String, action: &str, pairs: Pairs<'_>) -> Result<()> {
        if !self.is_dry_run {
            self.call(action, pairs).await.context(what.clone())?;
        }
        self.changes.push(what);
        Ok(())
    }
}

/// Returns whether the store has refused a request with this code.
pub(crate) fn has_code(error: &anyhow::Error, code: ErrorCode) -> bool {
    error
        .downcast_ref::<NativeError>()
        .is_some_and(|it| it.code() == Some(&code))
}

impl Node {
    fn of(element: &Element<'_>) -> Self {
        let mut children = BTreeMap::<String, Vec<Node>>::new();
        for child in &element.children {
            children
                .entry(child.name.clone())
                .or_default()
                .push(Self::of(child));
        }
        let text = element.text.to_string();
        Self { text, children }
    }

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
        String::from_utf8_lossy(&decode(self.get(name))).into_owned()
    }

    /// Returns the members of a list.
    pub fn members(&self, name: &str) -> &[Node] {
        self.child(name)
            .children
            .get("member")
            .map_or(&[], |all| all)
    }
}
