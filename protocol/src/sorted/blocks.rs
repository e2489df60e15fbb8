//! The storage of a sorted map.

use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};

/// A list of blocks whose destructor is compiled only once.
///
/// An optimised build copies a type's destructor into every codegen unit that can drop the type,
/// together with the destructors of all its fields. This type calls its destructor through a
/// pointer, so that only the unit that fills a list has that code.
#[derive(Clone)]
pub(super) struct Blocks<T> {
    list: ManuallyDrop<Vec<Vec<T>>>,
    /// Frees `list`. It is `None` until the list has a block.
    free: Option<Destructor<T>>,
}

type Destructor<T> = fn(&mut Vec<Vec<T>>);

impl<T> Blocks<T> {
    pub(super) const fn new() -> Self {
        Self { list: ManuallyDrop::new(Vec::new()), free: None }
    }

    pub(super) fn insert(&mut self, at: usize, block: Vec<T>) {
        self.free = Some(|list| *list = Vec::new());
        self.list.insert(at, block);
    }

    pub(super) fn remove(&mut self, at: usize) {
        self.list.remove(at);
    }

    pub(super) fn into_list(mut self) -> Vec<Vec<T>> {
        std::mem::take(&mut self.list)
    }
}

impl<T> Deref for Blocks<T> {
    type Target = [Vec<T>];

    fn deref(&self) -> &[Vec<T>] {
        &self.list
    }
}

impl<T> DerefMut for Blocks<T> {
    fn deref_mut(&mut self) -> &mut [Vec<T>] {
        &mut self.list
    }
}

impl<T> Drop for Blocks<T> {
    fn drop(&mut self) {
        if let Some(free) = self.free {
            free(&mut self.list);
        }
    }
}
