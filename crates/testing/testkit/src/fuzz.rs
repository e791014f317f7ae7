//! Creates input for fuzz tests from random bytes and the keywords of a parser.
//!
//! Random bytes rarely pass the first check of a parser. So each input byte either selects a word
//! from the dictionary of the test, or stands for itself. This produces text that is similar to
//! valid input, with some noise. Saved inputs are converted in the same way, so they remain useful.
//!
//! In ordinary test runs, a [`fuzz_target`](crate::fuzz_target) gets its saved inputs, plus
//! generated ones that are determined by [`first_seed`]. Set `BOLERO_RANDOM_ITERATIONS` to add
//! truly random inputs.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::entropy::{first_seed, random_bytes, split_mix};

/// Texts that often break parsers or writers of XML.
#[rustfmt::skip]
pub const XML_TEXTS: &[&str] = &[
    " ", "\r", "\n", "é", "&amp;", "&lt;", "&#13;", "&#1;", "&#xFFFE;", "<![CDATA[<]]>", "<!---->", "*",
    "0", "-1", "4294967295", "18446744073709551615",
];

/// Number of generated inputs.
const EXECUTIONS: usize = 2_000;

/// Runs a closure with many inputs. The crate must depend on `bolero`.
#[macro_export]
macro_rules! fuzz_target {
    ($target:expr) => {{
        let target = $crate::fuzz::try_seeded($target);
        // Switch off the random inputs of bolero, because they cannot be seeded and would make the
        // test nondeterministic.
        ::bolero::check!().with_iterations(0).for_each(target)
    }};
}

/// Calls `target` with generated inputs of up to 1 KiB, and returns it.
pub fn try_seeded<F: FnMut(&[u8])>(mut target: F) -> F {
    let seed = first_seed();
    let mut state = seed;
    for nth in 0..EXECUTIONS {
        // Prefer short inputs, because a long random one is almost certain to contain a syntax
        // error.
        let length = split_mix(&mut state) % (8 << (nth % 8));
        let input = random_bytes(&mut state, length as usize);
        let outcome = catch_unwind(AssertUnwindSafe(|| target(&input)));
        assert!(
            outcome.is_ok(),
            "with KVFS_SEED={seed}, it fails for {input:?}"
        );
    }
    target
}

/// Converts `input` to text. Each byte is taken modulo twice the number of `words`. If the result
/// is the index of a word, that word is output. Otherwise the next input byte is output as it is.
///
/// Example with the words `a=` and `&`: the bytes 0, 9, b'x', 1 become `a=x&`.
pub fn spell(input: &[u8], words: &[&str]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut input = input.iter();
    while let Some(&byte) = input.next() {
        match words.get(usize::from(byte) % (2 * words.len().max(1))) {
            Some(word) => out.extend_from_slice(word.as_bytes()),
            None => out.extend(input.next()),
        }
    }
    out
}

/// Damages `sample` in up to four steps, each chosen by three bytes of `input`. A step truncates
/// the bytes, duplicates their end, inserts a byte or flips a bit.
pub fn damage(sample: &[u8], input: &[u8]) -> Vec<u8> {
    let mut bytes = sample.to_vec();
    for pair in input.chunks_exact(3).take(4) {
        let at = if bytes.is_empty() {
            0
        } else {
            (usize::from(pair[0]) << 8 | usize::from(pair[1])) % bytes.len()
        };
        match pair[2] % 4 {
            0 => bytes.truncate(at),
            1 => bytes.extend_from_within(at..),
            2 => bytes.insert(at, pair[1]),
            _ if bytes.is_empty() => {}
            _ => bytes[at] ^= 1 << (pair[2] >> 5),
        }
    }

    bytes
}

/// Edits a valid `sample` in which `|` separates the pieces, such as tags and values. Unlike after
/// [`damage`], the result often has a valid syntax, and so reaches the checks behind the parser.
///
/// The first byte gives the number of edits. Each edit has a byte for its place, and one for its
/// kind and length. It replaces a piece with text from [`spell`], inserts such text, or removes or
/// repeats some pieces. Without input, the result is the sample.
pub fn edit(sample: &str, input: &[u8], words: &[&str]) -> Vec<u8> {
    let mut pieces: Vec<Vec<u8>> = sample.split('|').map(Vec::from).collect();
    let (edits, mut input) = input.split_first().unwrap_or((&0, &[]));
    // Prefer few edits, because the parser rejects most heavily changed inputs at once.
    for _ in 0..=edits.trailing_ones() {
        let [place, how, rest @ ..] = input else {
            break;
        };
        let at = usize::from(*place) % pieces.len();
        let length = usize::from(how / 4).saturating_sub(31).max(1);
        let end = pieces.len().min(at + length);
        let (text, after_text) = rest.split_at(rest.len().min(length));
        match how % 4 {
            0 => pieces[at] = spell(text, words),
            1 => pieces.insert(at, spell(text, words)),
            2 => pieces[at..end].fill(Vec::new()),
            _ => pieces.insert(at, pieces[at..end].concat()),
        }
        input = if how % 4 < 2 { after_text } else { rest };
    }
    pieces.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_changes_whole_pieces() {
        for (input, expected) in [
            (&[][..], "abc"),
            (&[0, 1, 0, 0], "aXc"),
            (&[0, 1, 1, 0], "aXbc"),
            (&[0, 1, 2, 0, 2], "ac"),
            (&[1, 1, 2, 0, 2], "c"),
            (&[0, 1, 255], "abcbc"),
        ] {
            assert_eq!(edit("a|b|c", input, &["X"]), expected.as_bytes());
        }
    }

    #[test]
    fn spell_and_damage_follow_the_input() {
        assert_eq!(spell(&[0, 11, b'x', 1], &["a=", "&"]), b"a=x&");
        assert_eq!(spell(&[7], &[]), b"");
        assert_eq!(damage(b"abc", &[0, 1, 0]), b"a");
        assert_eq!(damage(b"abc", &[0, 1, 1]), b"abcbc");
        assert_eq!(damage(b"", &[0, 1, 3]), b"");
    }
}
