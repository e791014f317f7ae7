//! Generates values of a type, until each variant of each enum in it has occurred.
//!
//! A deserializer invents the input that the type asks for. Numbers and texts come from a counter,
//! so neighbouring fields differ. Each option is `Some`, and each collection has one element.

use std::collections::{BTreeSet, VecDeque};

use serde::de::value::{Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

/// Options and collections below this depth are empty, which ends recursive types.
const MAX_DEPTH: usize = 16;

/// Returns the values, each with the variants that it was made for, as in `/Change/Delete`. Enums
/// in `known` get only their first variant. All others are added to it.
pub fn of<T: DeserializeOwned>(known: &mut BTreeSet<&'static str>) -> Vec<(String, T)> {
    let mut examples = Vec::new();
    let mut pending = VecDeque::from([Vec::new()]);
    while let Some(chosen) = pending.pop_front() {
        let mut source = Source {
            chosen,
            ..Source::default()
        };
        let value = T::deserialize(&mut source).unwrap();
        for (of, names) in source.met.into_iter().filter(|entry| known.insert(entry.0)) {
            for (number, name) in (0..).zip(names).skip(1) {
                pending.push_back([&source.chosen[..], &[Variant { of, number, name }]].concat());
            }
        }
        let path = source.chosen.iter().flat_map(|choice| ["/", choice.name]);
        examples.push((path.collect(), value));
    }
    examples
}

type Names = &'static [&'static str];

#[derive(Clone)]
struct Variant {
    /// The full name of its enum.
    of: &'static str,
    number: u32,
    name: &'static str,
}

#[derive(Default)]
struct Source {
    /// All other enums get their first variant.
    chosen: Vec<Variant>,
    /// The enums in the value, with their variants.
    met: Vec<(&'static str, Names)>,
    /// The number of the variant that is read next.
    variant: u32,
    counter: u16,
    depth: usize,
}

impl Source {
    /// Returns a number above 255, whose encoding shows whether its type has a sign.
    fn number(&mut self) -> u16 {
        self.counter += 1;
        300 + self.counter
    }

    /// Returns a number that is small enough for a count of shards.
    fn byte(&mut self) -> u8 {
        (self.number() % 7 + 1) as u8
    }
}

macro_rules! scalars {
    ($source:ident; $($method:ident => $visit:ident($($value:expr)?),)*) => {$(
        fn $method<V: Visitor<'de>>($source, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($($value)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Source {
    type Error = Error;

    scalars! { self;
        deserialize_any => visit_u16(self.number()),
        deserialize_u8 => visit_u8(self.byte()),
        deserialize_bool => visit_bool(self.number().is_multiple_of(2)),
        deserialize_string => visit_string(format!("t{}", self.number())),
        deserialize_byte_buf => visit_byte_buf(vec![self.byte(), self.byte()]),
        deserialize_unit => visit_unit(),
        deserialize_map => visit_map(Elements { source: self, left: 1 }),
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u16 u32 u64 u128 f32 f64
        char str bytes unit_struct identifier ignored_any
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.depth < MAX_DEPTH {
            visitor.visit_some(self)
        } else {
            visitor.visit_none()
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = usize::from(self.depth < MAX_DEPTH);
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.depth += 1;
        let value = visitor.visit_seq(Elements { source: self, left });
        self.depth -= 1;
        value
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = std::any::type_name::<V::Value>();
        // An enum can contain itself, so the choice applies only once.
        let is_first = self.met.iter().all(|entry| entry.0 != name);
        let chosen = self
            .chosen
            .iter()
            .find(|choice| is_first && choice.of == name);
        self.variant = chosen.map_or(0, |choice| choice.number);
        self.met.push((name, variants));
        visitor.visit_enum(self)
    }
}

impl<'de> EnumAccess<'de> for &mut Source {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::new(self.variant))?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Source {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}

struct Elements<'a> {
    source: &'a mut Source,
    left: usize,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.source).map(Some)
    }
}

impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.source)
    }
}
