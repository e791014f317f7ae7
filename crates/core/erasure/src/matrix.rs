//! Matrices over GF(2⁸): the encoding matrix, and inverses for rebuilding lost shards.
//!
//! Let **d** be a column of K unknowns: one byte of each data shard, at the same offset. A code is
//! a matrix E with K + M rows, and the shards are E·**d**, one per row. The first K rows are the
//! identity matrix, so the first K shards are the data itself (*systematic* code), and reading
//! needs no calculation if no shard is lost. The other M rows define the parity.
//!
//! Losing a shard removes a row. The remaining rows E' are still equations, shards = E'·**d**. If K
//! of them are independent, their inverse gives **d**. The code survives *any* M losses if and only
//! if *any* K rows of E are independent. Such a code is called MDS, and no code with M additional
//! shards can survive more.
//!
//! **Constructing the matrix.** Each row of a Vandermonde matrix V contains the powers of a number:
//! V\[r]\[c] = rᶜ. Take any K of its rows, and assume that a combination of their columns is zero.
//! Then a polynomial of degree below K has K different roots, the numbers r, so it is the zero
//! polynomial. So any K rows of V are independent. However, its first K rows T are not the identity
//! matrix. So multiply by the inverse of T:
//!
//! ```text
//! E = V · T⁻¹        top:  T · T⁻¹ = 1        any K rows:  V' · T⁻¹, both invertible
//! ```
//!
//! Example: K = 4, M = 2 gives the identity matrix and two parity rows. (Appending the powers to an
//! identity matrix *without* this multiplication is a common mistake. The result is not MDS for all
//! K and M.)
//!
//! ```
//! use erasure::matrix::Matrix;
//!
//! let e = Matrix::encoding(4, 2);
//! assert_eq!(e.row(0), [1, 0, 0, 0]);
//! assert_eq!(e.row(4), [0x1b, 0x1c, 0x12, 0x14]);
//! assert_eq!(e.row(5), [0x1c, 0x1b, 0x14, 0x12]);
//! ```
//!
//! Costs: an inverse takes K³ products, about a microsecond for K = 10 and milliseconds for K =
//! 200, so [`Codec`](crate::Codec) caches inverses. Cauchy matrices would be MDS without an
//! inversion. They are not used, because the parity must equal that of the codes by Backblaze and
//! klauspost. Sources: Plank's tutorial and its correction, which describes this construction;
//! <https://github.com/klauspost/reedsolomon>.
#![forbid(unsafe_code)]

use crate::Error;
use crate::gf;

/// A matrix of bytes, stored row by row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matrix {
    columns: usize,
    cells: Vec<u8>,
}

impl Matrix {
    /// Returns the (`k` + `m`) × `k` encoding matrix: the identity matrix above `m` parity rows.
    ///
    /// # Panics
    ///
    /// If `k` is 0 or `k` + `m` is above 256, because each row needs a different byte.
    pub fn encoding(k: usize, m: usize) -> Self {
        assert!(
            k > 0 && k + m <= 256,
            "invalid code {k}+{m}: expected k ≥ 1 and k + m ≤ 256"
        );
        let vandermonde = Self::filled(k + m, k, |r, c| gf::pow(r as u8, c));
        let top = vandermonde.select(0..k);
        let undo_top = top
            .inverse()
            .expect("rows with different numbers are independent");
        vandermonde.times(&undo_top)
    }

    /// Returns the `n` × `n` identity matrix.
    pub fn identity(n: usize) -> Self {
        Self::filled(n, n, |r, c| u8::from(r == c))
    }

    /// Creates a matrix from its cells, row by row.
    ///
    /// # Panics
    ///
    /// If `cells` does not consist of complete rows.
    pub fn of(columns: usize, cells: &[u8]) -> Self {
        assert!(
            columns > 0 && cells.len().is_multiple_of(columns),
            "rows have {columns} cells"
        );
        Self {
            columns,
            cells: cells.to_vec(),
        }
    }

    /// Returns row `r`, counted from 0.
    pub fn row(&self, r: usize) -> &[u8] {
        &self.cells[r * self.columns..(r + 1) * self.columns]
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.cells.len() / self.columns
    }

    /// Returns the number of columns.
    pub fn columns(&self) -> usize {
        self.columns
    }

    /// Returns a matrix of the rows with these indexes, in this order.
    pub fn select(&self, rows: impl IntoIterator<Item = usize>) -> Self {
        let cells = rows
            .into_iter()
            .flat_map(|r| self.row(r).iter().copied())
            .collect();
        Self {
            columns: self.columns,
            cells,
        }
    }

    /// Returns the product. Its cell (r, c) is the product of row r of `self` and column c of
    /// `right`.
    ///
    /// # Panics
    ///
    /// If the number of rows of `right` differs from the number of columns of `self`.
    pub fn times(&self, right: &Self) -> Self {
        assert_eq!(
            self.columns,
            right.rows(),
            "the dimensions of the factors must match"
        );
        Self::filled(self.rows(), right.columns, |r, c| {
            let products = self
                .row(r)
                .iter()
                .enumerate()
                .map(|(i, &cell)| gf::mul(cell, right.row(i)[c]));
            products.fold(0, gf::add)
        })
    }

    /// Returns the inverse, computed with the Gauss-Jordan algorithm: the row operations that
    /// convert this matrix to the identity matrix convert the identity matrix to the inverse.
    ///
    /// # Errors
    ///
    /// [`Error::Singular`] if there is no inverse, because the rows are not independent.
    ///
    /// # Panics
    ///
    /// If the matrix is not square.
    pub fn inverse(&self) -> Result<Self, Error> {
        let n = self.columns;
        assert_eq!(self.rows(), n, "only square matrices have an inverse");
        let mut left = self.clone();
        let mut right = Self::identity(n);
        for c in 0..n {
            let pivot = (c..n)
                .find(|&r| left.row(r)[c] != 0)
                .ok_or(Error::Singular)?;
            let scale = gf::inverse(left.row(pivot)[c]).ok_or(Error::Singular)?;
            // Make cell (c, c) 1.
            for side in [&mut left, &mut right] {
                side.swap_rows(c, pivot);
                side.scale_row(c, scale);
            }
            // Make the other cells of column c 0.
            for r in (0..n).filter(|&r| r != c) {
                let times = left.row(r)[c];
                left.add_row(r, c, times);
                right.add_row(r, c, times);
            }
        }

        Ok(right)
    }

    fn filled(rows: usize, columns: usize, cell: impl Fn(usize, usize) -> u8) -> Self {
        let cell = &cell;
        Self {
            columns,
            cells: (0..rows)
                .flat_map(|r| (0..columns).map(move |c| cell(r, c)))
                .collect(),
        }
    }

    fn swap_rows(&mut self, a: usize, b: usize) {
        for c in 0..self.columns {
            self.cells.swap(a * self.columns + c, b * self.columns + c);
        }
    }

    fn scale_row(&mut self, r: usize, times: u8) {
        for cell in &mut self.cells[r * self.columns..(r + 1) * self.columns] {
            *cell = gf::mul(*cell, times);
        }
    }

    /// Adds `times` × row `from` to row `to`, which must be a different row.
    fn add_row(&mut self, to: usize, from: usize, times: u8) {
        if times == 0 {
            return;
        }
        for c in 0..self.columns {
            let summand = gf::mul(self.cells[from * self.columns + c], times);
            self.cells[to * self.columns + c] ^= summand;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn encoding_matches_known_parity_rows() {
        // (k, m, parity rows in hex), computed independently of this code.
        let table: [(usize, usize, &[&str]); 7] = [
            (1, 1, &["01"]),
            (2, 1, &["0302"]),
            (3, 1, &["010101"]),
            (3, 2, &["010101", "0f0806"]),
            (4, 2, &["1b1c1214", "1c1b1412"]),
            (6, 3, &["070605040302", "060704050203", "a0dfdfb7fee8"]),
            (
                10,
                4,
                &[
                    "8196afb8d2c4fee80302",
                    "9681b8afc4d2e8fe0203",
                    "bfd6620a066fdfb70504",
                    "d6bf0a626f06b7df0405",
                ],
            ),
        ];
        for (k, m, expected) in table {
            let e = Matrix::encoding(k, m);
            let hex = |r: usize| {
                e.row(r)
                    .iter()
                    .map(|cell| format!("{cell:02x}"))
                    .collect::<String>()
            };
            assert_eq!((k..k + m).map(hex).collect::<Vec<_>>(), expected, "{k}+{m}");
            assert_eq!(e.select(0..k), Matrix::identity(k));
        }
    }

    #[test]
    fn any_k_rows_are_independent() {
        for (k, m) in [(1, 3), (2, 2), (3, 3), (4, 2), (5, 4), (6, 3), (10, 4)] {
            let e = Matrix::encoding(k, m);
            for kept in (0_u32..1 << (k + m)).filter(|kept| kept.count_ones() as usize == k) {
                let rows = e.select((0..k + m).filter(|r| kept >> r & 1 == 1));
                let inverse = rows
                    .inverse()
                    .unwrap_or_else(|_| panic!("{k}+{m} without all but {kept:b}"));
                assert_eq!(rows.times(&inverse), Matrix::identity(k));
            }
        }
    }

    #[test]
    fn dependent_rows_have_no_inverse() {
        for cells in [
            vec![0],
            vec![1, 2, 1, 2],
            vec![1, 0, 2, 0],
            vec![1, 2, 3, 4, 5, 6, 5, 7, 5],
        ] {
            let n = cells.len().isqrt();
            assert!(
                matches!(Matrix::of(n, &cells).inverse(), Err(Error::Singular)),
                "{cells:?}"
            );
        }
    }

    #[test]
    fn inverse_swaps_rows_if_the_pivot_is_zero() {
        let swap = Matrix::of(2, &[0, 1, 1, 0]);
        assert_eq!(swap.inverse().unwrap(), swap);
    }

    proptest! {
        /// For any code, the rows of any K remaining shards have an inverse.
        #[test]
        fn any_rows_of_any_code_can_be_inverted(
            (k, m) in (1_usize..40, 1_usize..40),
            seed in any::<u64>(),
        ) {
            let e = Matrix::encoding(k, m);
            let mut rows: Vec<usize> = (0..k + m).collect();
            rows.sort_by_key(|&r| (r as u64 + 1).wrapping_mul(seed | 1).rotate_left(17));
            let kept = e.select(rows.into_iter().take(k));
            prop_assert_eq!(kept.inverse().unwrap().times(&kept), Matrix::identity(k));
        }
    }
}
