//! Translates the lifecycle rules that MinIO has stored. The result never deletes more than the
//! original rules.

use s3_wire::error::Result;
use s3_wire::xml::{Element, NAMESPACE, XmlWriter};

/// The root of a document.
pub(crate) const ROOT: &str = "LifecycleConfiguration";

/// The actions that kvfs lacks.
const LACKING: [&str; 2] = ["Transition", "NoncurrentVersionTransition"];

/// The rules of a bucket.
pub(crate) struct Rules {
    /// `None` if no rule is left.
    pub document: Option<String>,
    /// The actions that are missing.
    pub left_behind: Vec<String>,
}

pub(crate) fn translate(stored: &[u8]) -> Result<Rules> {
    let mut rules = Element::parse(stored, ROOT)?.children;
    // Drop the timestamp that MinIO stores beside the rules.
    rules.retain(|element| element.name == "Rule");
    let mut left_behind = Vec::new();
    for rule in &mut rules {
        let id = rule.text_of("ID")?.unwrap_or_default().to_string();
        // MinIO can store both a `Prefix` and a `Filter`, of which one is empty.
        let has_both = rule.child("Prefix")?.is_some() && rule.child("Filter")?.is_some();
        let surplus = if rule.all("Prefix").all(is_empty) {
            "Prefix"
        } else {
            "Filter"
        };
        rule.children.retain(|child| {
            if LACKING.contains(&child.name.as_str()) {
                left_behind.push(format!("{} in the lifecycle rule {id:?}", child.name));
                return false;
            }
            !(has_both && child.name == surplus && is_empty(child))
        });
    }

    let is_action =
        |child: &Element<'_>| !["ID", "Status", "Prefix", "Filter"].contains(&child.name.as_str());
    rules.retain(|rule| rule.children.iter().any(is_action));
    let document =
        (!rules.is_empty()).then(|| XmlWriter::document(ROOT, NAMESPACE, |xml| write(&rules, xml)));
    Ok(Rules {
        document,
        left_behind,
    })
}

fn is_empty(element: &Element<'_>) -> bool {
    element.text.is_empty() && element.children.iter().all(is_empty)
}

fn write(elements: &[Element<'_>], xml: &mut XmlWriter) {
    for element in elements {
        if element.children.is_empty() {
            xml.text(&element.name, &element.text);
        } else {
            xml.element(&element.name, |xml| write(&element.children, xml));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARKERS: &str = "<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>";

    const MOVE: &str = "<Transition><Days>1</Days></Transition>";

    fn translated(rule: &str) -> Rules {
        let text = format!("<{ROOT}><Rule><Status>Enabled</Status>{rule}</Rule></{ROOT}>");
        translate(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_rule_keeps_its_prefix() {
        for condition in [
            "<Prefix>a&amp;</Prefix><Filter></Filter>",
            "<Filter><Prefix></Prefix></Filter><Prefix>a&amp;</Prefix>",
            "<Prefix></Prefix><Filter><Prefix>a&amp;</Prefix></Filter>",
        ] {
            let found = translated(&format!("{condition}{MOVE}{MARKERS}"));
            assert_eq!(found.left_behind.len(), 1);
            let rules =
                s3_wire::settings::lifecycle::parse(found.document.unwrap().as_bytes()).unwrap();
            assert_eq!(rules[0].filter.prefix, "a&", "{condition}");
        }
    }

    #[test]
    fn a_rule_without_a_known_action_is_left_behind() {
        assert_eq!(translated(MOVE).document, None);
    }
}
