//! Unicode normalization to the composed form, NFC.
//!
//! The same name can have several spellings: `é` is one character, or `e` and a combining accent.
//! Files from macOS often have the second, and keyboards produce the first. A search compares both
//! sides in NFC. The algorithm is that of Unicode Standard Annex 15: decompose each character, sort
//! the combining marks by their class, and compose again.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

/// The first Hangul syllable, and the first letters that syllables consist of. A syllable has a
/// leading consonant, a vowel and a trailing consonant, of which number 0 stands for none.
const SYLLABLE: u32 = 0xAC00;
const LEADING: u32 = 0x1100;
const VOWEL: u32 = 0x1161;
const TRAILING: u32 = 0x11A7;

/// The number of letters of each kind.
const LEADINGS: u32 = 19;
const VOWELS: u32 = 21;
const TRAILINGS: u32 = 28;

/// The character data, by code point. `unicode/tables.txt` describes its format.
#[derive(Default)]
struct Tables {
    classes: HashMap<u32, u32>,
    decompositions: HashMap<u32, Vec<u32>>,
    compositions: HashMap<(u32, u32), u32>,
}

static TABLES: LazyLock<Tables> = LazyLock::new(|| {
    let mut tables = Tables::default();
    let lines = include_str!("unicode/tables.txt").lines();
    for entry in lines
        .filter(|line| !line.starts_with('#'))
        .flat_map(str::split_whitespace)
    {
        let numbers = entry.split(['=', '>', '+', '-', ':']);
        let numbers = numbers.filter_map(|hex| u32::from_str_radix(hex, 16).ok());
        match numbers.collect::<Vec<_>>()[..] {
            [first, last, class] if entry.contains(':') => {
                tables
                    .classes
                    .extend((first..=last).map(|point| (point, class)));
            }
            [point, base, mark] if entry.contains('=') => {
                tables.decompositions.insert(point, vec![base, mark]);
                tables.compositions.insert((base, mark), point);
            }
            [point, ref parts @ ..] => {
                tables.decompositions.insert(point, parts.to_vec());
            }
            [] => {}
        }
    }
    tables
});

/// Returns a text in NFC.
pub(super) fn nfc(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }

    let mut points = Vec::new();
    for character in text.chars() {
        decompose(character.into(), &mut points);
    }
    for marks in points.split_mut(|point| class(*point) == 0) {
        marks.sort_by_key(|mark| class(*mark));
    }

    // A character joins the last base character, unless a mark of its own class is between them.
    let mut composed: Vec<u32> = Vec::new();
    let mut base = None;
    for point in points {
        if let Some(at) = base
            && composed[at + 1..]
                .last()
                .is_none_or(|mark| class(*mark) < class(point))
            && let Some(both) = compose(composed[at], point)
        {
            composed[at] = both;
            continue;
        }
        if class(point) == 0 {
            base = Some(composed.len());
        }
        composed.push(point);
    }
    composed.into_iter().filter_map(char::from_u32).collect()
}

/// Returns the canonical combining class, which is 0 for a base character.
fn class(point: u32) -> u32 {
    TABLES.classes.get(&point).copied().unwrap_or(0)
}

/// Appends the parts of a character. A Hangul syllable stays whole, as it would be composed again.
fn decompose(point: u32, points: &mut Vec<u32>) {
    let Some(parts) = TABLES.decompositions.get(&point) else {
        return points.push(point);
    };
    for part in parts {
        decompose(*part, points);
    }
}

fn compose(base: u32, next: u32) -> Option<u32> {
    let number = |point: u32, first, count| point.checked_sub(first).filter(|nth| *nth < count);
    if let Some(leading) = number(base, LEADING, LEADINGS) {
        let vowel = number(next, VOWEL, VOWELS)?;
        return Some(SYLLABLE + (leading * VOWELS + vowel) * TRAILINGS);
    }
    if let Some(syllable) = number(base, SYLLABLE, LEADINGS * VOWELS * TRAILINGS) {
        let trailing = number(next, TRAILING, TRAILINGS)?;
        return (syllable % TRAILINGS == 0 && trailing > 0).then_some(base + trailing);
    }
    TABLES.compositions.get(&(base, next)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_have_one_form() {
        #[rustfmt::skip]
        let cases = [
            // case                  spelling                    NFC
            ("an accent",            "re\u{301}sume\u{301}",     "r\u{e9}sum\u{e9}"),
            ("a composed accent",    "\u{e9}",                   "\u{e9}"),
            ("Hangul letters",       "\u{1112}\u{1161}\u{11ab}", "\u{d55c}"),
            ("a syllable and more",  "\u{d558}\u{11ab}\u{11ab}", "\u{d55c}\u{11ab}"),
            ("kana",                 "\u{304b}\u{3099}",         "\u{304c}"),
            ("marks in other order", "e\u{302}\u{323}",          "\u{1ec7}"),
            ("a blocked mark",       "a\u{305}\u{301}",          "a\u{305}\u{301}"),
            ("a duplicate",          "\u{212b}",                 "\u{c5}"),
            ("an excluded letter",   "\u{958}",                  "\u{915}\u{93c}"),
            ("a mark alone",         "\u{301}a",                 "\u{301}a"),
        ];
        for (case, spelling, expected) in cases {
            assert_eq!(nfc(spelling), expected, "{case}");
        }
    }
}
