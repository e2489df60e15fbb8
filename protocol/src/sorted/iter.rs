//! Iterators over the blocks of a sorted map.

use std::vec;

/// An iterator over consecutive entries of a map.
pub struct Range<'a, K, V> {
    pub(super) front: &'a [(K, V)],
    pub(super) middle: &'a [Vec<(K, V)>],
    pub(super) back: &'a [(K, V)],
}

impl<K, V> Clone for Range<'_, K, V> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.front.is_empty() {
            match self.middle {
                [first, rest @ ..] => (self.front, self.middle) = (first, rest),
                [] => (self.front, self.back) = (self.back, &[]),
            }
        }
        let [(key, value), rest @ ..] = self.front else { return None };
        self.front = rest;
        Some((key, value))
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.back.is_empty() {
            match self.middle {
                [rest @ .., last] => (self.middle, self.back) = (rest, last),
                [] => (self.front, self.back) = (&[], self.front),
            }
        }
        let [rest @ .., (key, value)] = self.back else { return None };
        self.back = rest;
        Some((key, value))
    }
}

macro_rules! counted {
    ($(#[$doc:meta] $name:ident: |$entry:pat_param| -> $item:ty $project:block)*) => {$(
        #[$doc]
        pub struct $name<'a, K, V> {
            pub(super) range: Range<'a, K, V>,
            pub(super) len: usize,
        }

        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                Self { range: self.range.clone(), len: self.len }
            }
        }

        impl<'a, K, V> Iterator for $name<'a, K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                let $entry = self.range.next()?;
                self.len -= 1;
                Some($project)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                (self.len, Some(self.len))
            }
        }

        impl<'a, K, V> DoubleEndedIterator for $name<'a, K, V> {
            fn next_back(&mut self) -> Option<$item> {
                let $entry = self.range.next_back()?;
                self.len -= 1;
                Some($project)
            }
        }

        impl<K, V> ExactSizeIterator for $name<'_, K, V> {}
    )*};
}

counted! {
    /// An iterator over all entries of a map.
    Iter: |entry| -> (&'a K, &'a V) { entry }
    /// An iterator over all keys of a map.
    Keys: |(key, _)| -> &'a K { key }
    /// An iterator over all values of a map.
    Values: |(_, value)| -> &'a V { value }
}

/// An iterator that consumes a map.
pub struct IntoIter<K, V> {
    pub(super) front: vec::IntoIter<(K, V)>,
    pub(super) rest: vec::IntoIter<Vec<(K, V)>>,
}

impl<K, V> Iterator for IntoIter<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        if self.front.len() == 0 {
            self.front = self.rest.next()?.into_iter();
        }
        self.front.next()
    }
}
